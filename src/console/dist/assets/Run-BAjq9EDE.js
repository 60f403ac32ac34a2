import{B as e,Cn as p,En as n,Fn as r,Ft as i,Mn as a,Nn as o,bn as s,cn as c,in as l,nn as u,on as d,un as f}from"./index-CEetntXp.js";import{t}from"./JobFile-Bs5OPpAV.js";var m=c(`<div class="stack"><h1 tabindex="-1">Run a job</h1> <p class="quiet">All keys are in <a href="/ui/manual/job-file">the manual</a>. Several jobs are separated by <code>---</code>. A <a href="/ui/manual/compose">Compose file</a> works too. <!></p> <!></div>`);function h(c,h){o(h,!1),i();var g=m(),_=n(p(g),2),v=n(p(_),7),y=p=>{var n=f();s(()=>l(n,`A job that names no project runs in ${e.project??``}.`)),d(p,n)};u(v,p=>{e.project&&p(y)}),r(_);var b=n(_,2);t(b,{get project(){return e.project},text:`job: web
image: nginx:1.29
replicas: 2
ports: { http: 80 }
`,hasVariables:!0}),r(g),d(c,g),a()}export{h as default};