import{Cn as e,On as t,Pt as n,_n as r,bn as i,cn as a,en as o,in as s,jn as c,kn as l,nn as u,on as d,z as f}from"./index-CCN897as.js";import{t as p}from"./JobFile-zN5nUBem.js";var m=d(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/job-file">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(d,h){l(h,!1),n();var g=m(),_=e(i(g),2),v=e(i(_),5),y=e=>{var t=a();r(()=>u(t,`A job that names no project runs in ${f.project??``}.`)),s(e,t)};o(v,e=>{f.project&&e(y)}),c(_);var b=e(_,2);p(b,{get project(){return f.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),c(g),s(d,g),t()}export{h as default};