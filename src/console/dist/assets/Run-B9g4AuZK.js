import{Et as e,Jt as t,Kt as n,P as r,Qt as i,Xt as a,bn as o,en as s,fn as c,hn as l,ln as u,wn as d,xn as f}from"./index-DNtj8kpf.js";import"./legacy-D_nirhyJ.js";import{t as p}from"./JobFile-Dpwxg2Ff.js";var m=i(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/jobs">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(i,h){f(h,!1),e();var g=m(),_=l(c(g),2),v=l(c(_),5),y=e=>{var n=s();u(()=>t(n,`A job that names no project runs in ${r.project??``}.`)),a(e,n)};n(v,e=>{r.project&&e(y)}),d(_);var b=l(_,2);p(b,{get project(){return r.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),d(g),a(i,g),o()}export{h as default};