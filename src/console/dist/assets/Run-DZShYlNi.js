import{Jt as e,Kt as t,P as n,Qt as r,Sn as i,Wt as a,Xt as o,pn as s,sn as c,un as l,vn as u,wt as d,yn as f}from"./index-DpdRUDh5.js";import"./legacy-D8kgRoFv.js";import{t as p}from"./JobFile-C-jdlzku.js";var m=o(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/jobs">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(o,h){f(h,!1),d();var g=m(),_=s(l(g),2),v=s(l(_),5),y=i=>{var a=r();c(()=>t(a,`A job that names no project runs in ${n.project??``}.`)),e(i,a)};a(v,e=>{n.project&&e(y)}),i(_);var b=s(_,2);p(b,{get project(){return n.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),i(g),e(o,g),u()}export{h as default};