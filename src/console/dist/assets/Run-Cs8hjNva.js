import{$t as e,En as t,R as n,Tn as r,Zt as i,_n as a,an as o,bn as s,jt as c,kn as l,mn as u,rn as d,tn as f}from"./index-yU6xQKRl.js";import"./legacy-6MGULZ1d.js";import{t as p}from"./JobFile-BjrTH51K.js";var m=d(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/job-file">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(d,h){t(h,!1),c();var g=m(),_=s(a(g),2),v=s(a(_),5),y=t=>{var r=o();u(()=>e(r,`A job that names no project runs in ${n.project??``}.`)),f(t,r)};i(v,e=>{n.project&&e(y)}),l(_);var b=s(_,2);p(b,{get project(){return n.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),l(g),f(d,g),r()}export{h as default};