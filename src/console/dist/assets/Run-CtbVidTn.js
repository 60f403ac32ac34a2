import{$t as e,Cn as t,Gt as n,P as r,Tt as i,Yt as a,Zt as o,bn as s,cn as c,dn as l,mn as u,qt as d,yn as f}from"./index-BcAjPCgW.js";import"./legacy-Cx-qioe5.js";import{t as p}from"./JobFile-BCY4EoBf.js";var m=o(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/jobs">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(o,h){s(h,!1),i();var g=m(),_=u(l(g),2),v=u(l(_),5),y=t=>{var n=e();c(()=>d(n,`A job that names no project runs in ${r.project??``}.`)),a(t,n)};n(v,e=>{r.project&&e(y)}),t(_);var b=u(_,2);p(b,{get project(){return r.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),t(g),a(o,g),f()}export{h as default};