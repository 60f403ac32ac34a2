import{Gt as e,P as t,St as n,Ut as r,Vt as i,Yt as a,gn as o,hn as s,in as c,qt as l,sn as u,un as d,yn as f}from"./index-CFjCsElu.js";import"./legacy-CPq0PdUt.js";import{t as p}from"./JobFile-D07WlBq7.js";var m=l(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/jobs">the manual</a>. Several jobs are separated by <code>---</code>. <!></p> <!></div>`);function h(l,h){o(h,!1),n();var g=m(),_=d(u(g),2),v=d(u(_),5),y=n=>{var i=a();c(()=>r(i,`A job that names no project runs in ${t.project??``}.`)),e(n,i)};i(v,e=>{t.project&&e(y)}),f(_);var b=d(_,2);p(b,{get project(){return t.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`}),f(g),e(l,g),s()}export{h as default};