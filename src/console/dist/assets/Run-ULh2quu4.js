import{Dn as e,In as p,It as n,Nn as r,Pn as i,V as a,an as o,dn as s,ln as c,rn as l,sn as u,wn as d,xn as f}from"./index-Ds4GNKPP.js";import{t}from"./JobFile-DCBTkYA9.js";var m=c(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/job-file">the manual</a>. Several jobs are separated by <code>---</code>. A <a href="/ui/manual/compose">Compose file</a> works too. <!></p> <!></div>`);function h(c,h){i(h,!1),n();var g=m(),_=e(d(g),2),v=e(d(_),7),y=e=>{var p=s();f(()=>o(p,`A job that names no project runs in ${a.project??``}.`)),u(e,p)};l(v,e=>{a.project&&e(y)}),p(_);var b=e(_,2);t(b,{get project(){return a.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`,hasVariables:!0}),p(g),u(c,g),r()}export{h as default};