//! The host names and headers of health checks, judged by Django behind gunicorn.

use crate::support::{Cluster, LONG, wait_until};

/// It logs host, path and status of each request.
const DJANGO: &str = r#"job: dj
replicas: 1
command:
  - /usr/bin/python3
  - -c
  - |
    import os
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import path
    from gunicorn.app.base import BaseApplication
    settings.configure(
        ALLOWED_HOSTS=["dj.example.org", ".apps.example.org", "inner"],
        MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
        ROOT_URLCONF="__main__",
        SECRET_KEY="test",
    )
    def private(request):
        is_known = request.headers.get("X-Token", "").upper() == "HUSH"
        return HttpResponse(status=200 if is_known else 401)
    urlpatterns = [path("up", lambda request: HttpResponse()), path("private", private)]
    class Server(BaseApplication):
        def load_config(self):
            self.cfg.set("bind", os.environ["ORCH_HOST"] + ":" + os.environ["PORT_HTTP"])
            self.cfg.set("accesslog", "-")
            self.cfg.set("access_log_format", "%({host}i)s %(U)s %(s)s")
        def load(self):
            return get_wsgi_application()
    Server().run()
ports: { http: auto }
resources: { cpu: 0.5, memory: 256Mi }
shutdown_delay: 0s
readiness:
  - { http: /up, interval: 100ms }
  - { http: /private, interval: 100ms, host: inner, headers: { X-Token: hush } }
"#;

#[test]
fn django_becomes_ready_and_stays_so_when_its_host_name_changes() {
    let cluster = Cluster::single("process");
    let exposed = |host: &str| format!("{DJANGO}expose: {{ http: {{ host: '{host}' }} }}");
    // Returns the log once it has these requests in this order.
    let logged = |requests: &[&str]| {
        wait_until("requests in the log", LONG, || {
            let output = cluster.orch(&["logs", "dj"]);
            let log = format!("{}{}", output.stdout, output.stderr);
            let mut lines = log.lines();
            let has_all = requests.iter().all(|one| lines.any(|line| line.contains(one)));
            if has_all { Ok(log) } else { Err(log) }
        })
    };

    let plan = cluster.orch(&["plan", &cluster.job_file(&exposed("dj.example.org"))]);
    assert!(!plan.says(&["readiness"]).stdout.contains("hush"));
    cluster.run(&exposed("dj.example.org"));
    wait_until("checks that begin with the name", LONG, || {
        let log = logged(&["dj.example.org /up 200"; 5]);
        let mut last = log.lines().rev().filter(|line| line.contains(" /up ")).take(5);
        if last.all(|line| line.contains("/up 200")) { Ok(()) } else { Err(log.clone()) }
    });
    logged(&["inner /private 200"]);
    let shown = cluster.orch(&["inspect", "dj"]).ok().stdout;
    assert!(!shown.contains("hush"), "{shown}");

    cluster.run(&exposed("*.apps.example.org"));
    logged(&["dj.example.org /up 200", "check.apps.example.org /up 200"]);
    cluster.run(&exposed("unknown.example.org"));
    let log = logged(&["unknown.example.org /up 400", "check.apps.example.org /up 200"]);
    assert_eq!(log.matches("Starting gunicorn").count(), 1, "{log}");
}
