import{$t as e,A as t,Bt as n,Ht as r,It as i,Rt as a,Wt as o,_t as s,an as c,dn as l,mn as u,nn as d,un as f}from"./index-DJG-HQhX.js";import"./legacy-DVc0-Bb1.js";import{t as p}from"./JobFile-lkQg4wRr.js";var m=r(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/jobs">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(r,h){l(h,!1),s();var g=m(),_=c(d(g),2),v=c(d(_),5),y=r=>{var i=o();e(()=>a(i,`A job that names no project runs in ${t.project??``}.`)),n(r,i)};i(v,e=>{t.project&&e(y)}),u(_);var b=c(_,2);p(b,{get project(){return t.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),u(g),n(r,g),f()}export{h as default};