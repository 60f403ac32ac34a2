"""Renders the Helm chart and checks the result, without a cluster. Run it with scripts/chart check."""

import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import kubernetes_validate
import yaml

CHART = Path("config/helm/orch")
# Kubernetes has no schemas for these.
CUSTOM = {"ServiceMonitor", "Middleware", "ServersTransport"}


def helm(values, samples=(), release="orch", chart=CHART):
    command = [os.environ["HELM"], "template", release, chart, "--kube-version=1.34.0"]
    command += [f"--values={CHART}/values-{sample}.yaml" for sample in samples]
    values = json.dumps({"existingSecret": "orch", **yaml.safe_load(values)})
    command += ["--namespace=ops", "--values=-"]
    return subprocess.run(command, input=values, capture_output=True, text=True, check=False)


def render(values="{}", **options):
    """The objects by KIND/NAME."""
    result = helm(values, **options)
    assert result.returncode == 0, result.stderr
    found = [item for item in yaml.safe_load_all(result.stdout) if item]
    objects = {f"{item['kind']}/{item['metadata']['name']}": item for item in found}
    assert len(objects) == len(found), "two objects have the same name"
    return objects


def pods(objects):
    """The pod templates by component."""
    found = {}
    for item in objects.values():
        for key in ("jobTemplate", "template"):
            item = item.get("spec", {}).get(key, item)
        if "containers" in item.get("spec", {}):
            found[item["metadata"]["labels"]["app.kubernetes.io/component"]] = item
    return found


def args(objects, component):
    return pods(objects)[component]["spec"]["containers"][0]["args"]


ALL_VALUES = """
agents: {enabled: true}
zookeeper: {enabled: true, serviceName: kafka-zookeeper}
networkPolicy: {rpcFrom: [ipBlock: {cidr: 10.0.0.0/16}], zookeeperFrom: []}
proxies: {ports: [5432], podLabels: {team: ops}, tolerations: [operator: Exists]}
"""
ALL = render(ALL_VALUES, samples=["production"])


class Chart(unittest.TestCase):
    def test_samples_match_the_schemas_of_kubernetes(self):
        application = yaml.safe_load(Path("config/kubernetes/argocd/application.yaml").read_text())
        source = application["spec"]["source"]
        rendered = [
            ALL,
            render(samples=["development"]),
            render(samples=["production", "large"]),
            render("{workers: {enabled: false}, proxies: {enabled: false}}"),
            render(json.dumps(source["helm"]["valuesObject"]), chart=source["path"]),
        ]
        unique = {json.dumps(item): item for objects in rendered for item in objects.values()}
        for version, items in [("1.30", ALL), ("1.34", unique)]:
            for item in items.values():
                if item["kind"] not in CUSTOM:
                    kubernetes_validate.validate(item, version, strict=True)

    def test_the_version_is_the_programs(self):
        version = re.search(r'^version = "(.*)"', Path("Cargo.toml").read_text(), re.MULTILINE)[1]
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual([chart["version"], chart["appVersion"]], [version, version])

    def test_flags_exist(self):
        # Its tables are generated from the program's flags.
        known = set(re.findall(r"`(--[a-z-]+)", Path("src/manual/settings.md").read_text()))
        used = args(render(samples=["large"]), "server")[1:]
        for component in ("server", "worker", "agent", "proxy"):
            used += args(ALL, component)[1:]
        self.assertEqual({flag.split("=")[0] for flag in used} - known, set())

    def test_selectors_match_one_component(self):
        labels = [pod["metadata"]["labels"].items() for pod in pods(ALL).values()]
        for name, item in ALL.items():
            spec = item.get("spec", {})
            if selector := spec.get("selector") or spec.get("podSelector"):
                wanted = selector.get("matchLabels", selector).items()
                self.assertEqual(sum(wanted <= have for have in labels), 1, name)

    def test_pods_have_no_more_than_they_need(self):
        self.assertEqual(len(pods(ALL)), 6)
        for component, pod in pods(ALL).items():
            spec = pod["spec"]
            self.assertFalse(spec["enableServiceLinks"] or spec["automountServiceAccountToken"])
            self.assertEqual("bootstrap-secret" in str(pod), component == "server")
            self.assertEqual("admin-token" in str(pod), component in ("server", "snapshot", "test"))
            (secret,) = [volume["secret"] for volume in spec["volumes"] if "secret" in volume]
            self.assertTrue(secret["items"])
            if component != "agent":
                self.assertTrue(spec["securityContext"]["runAsNonRoot"])
                self.assertTrue(spec["containers"][0]["securityContext"]["readOnlyRootFilesystem"])

    def test_agents_have_what_backups_and_moves_need(self):
        spec = pods(render("agents: {enabled: true, dockerRoot: /srv/docker}"))["agent"]["spec"]
        (container,) = spec["containers"]
        hosts = {one["name"]: one["hostPath"]["path"] for one in spec["volumes"] if "hostPath" in one}
        mounts = {one["mountPath"]: one for one in container["volumeMounts"]}
        for path in ("/srv/docker", "/var/lib/orch/ops.orch", "/sys/fs/cgroup"):
            self.assertEqual(hosts[mounts[path]["name"]], path)
            self.assertNotIn("readOnly", mounts[path])
        self.assertTrue(spec["hostPID"] and container["securityContext"]["privileged"])
        self.assertIn("COPY ca-certificates.crt /etc/ssl/certs/", Path("Dockerfile").read_text())

    def test_rendering_again_changes_nothing_and_has_no_secret(self):
        self.assertEqual(render(ALL_VALUES, samples=["production"]), ALL)
        self.assertNotIn("Secret", [item["kind"] for item in ALL.values()])

    def test_a_new_version_changes_no_immutable_field(self):
        with tempfile.TemporaryDirectory() as directory:
            file = shutil.copytree(CHART, Path(directory, "orch")) / "Chart.yaml"
            file.write_text(re.sub(r"(ersion: )\d.*", r"\g<1>99.0.0", file.read_text()))
            objects = render(ALL_VALUES, samples=["production"], chart=file.parent)
        self.assertEqual(pods(objects)["server"]["spec"]["containers"][0]["image"], "orch:99.0.0")
        for name, item in objects.items():
            for field in ("selector", "volumeClaimTemplates", "serviceName"):
                self.assertNotIn("99.0.0", str(item.get("spec", {}).get(field)), name)

    def test_one_server_can_be_evicted_at_any_size(self):
        for count in (1, 3, 5):
            objects = render(f"servers: {{replicas: {count}}}")
            self.assertIn(f"--expect={count}", args(objects, "server"))
            self.assertEqual(objects["PodDisruptionBudget/orch-server"]["spec"]["maxUnavailable"], 1)

    def test_any_user_can_read_the_secrets_and_owns_the_data_directory(self):
        objects = render("podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}")
        spec = pods(objects)["server"]["spec"]
        self.assertFalse({"runAsUser", "runAsGroup", "fsGroup"} & set(spec["securityContext"]))
        self.assertNotIn("mode", str(spec["volumes"]).lower())
        self.assertIn("--data-dir=/data/server", args(objects, "server"))

    def test_servers_are_spread(self):
        spec = pods(render("servers: {affinity: {nodeAffinity: {}}}", samples=["large"]))["server"]["spec"]
        rules = spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        self.assertEqual(rules[0]["topologyKey"], "kubernetes.io/hostname")
        self.assertEqual(spec["topologySpreadConstraints"][0]["whenUnsatisfiable"], "DoNotSchedule")

    def test_autoscalers_own_the_replicas_and_drains_have_time(self):
        for component, bounds, drain in [("worker", (5, 100), 300), ("proxy", (3, 20), 20)]:
            spec = ALL[f"HorizontalPodAutoscaler/orch-{component}"]["spec"]
            self.assertEqual((spec["minReplicas"], spec["maxReplicas"]), bounds)
            target = ALL["Deployment/" + spec["scaleTargetRef"]["name"]]["spec"]
            self.assertNotIn("replicas", target)
            self.assertRegex(str(args(ALL, component)), f"drain[a-z-]*={drain}s")
            self.assertGreater(target["template"]["spec"]["terminationGracePeriodSeconds"], drain)

    def test_settings_become_flags(self):
        settings = "{zk_max_request: 10485760, zk_skip_acl: false, tls_name: a.example}"
        flags = args(render(f"servers: {{settings: {settings}}}"), "server")
        for flag in ("zk-max-request=10485760", "zk-skip-acl=false", "tls-name=a.example", "tls-name=orch"):
            self.assertIn(f"--{flag}", flags)

    def test_long_release_names_fit_and_differ(self):
        first, second = (render(release="r" * 52 + end) for end in "ab")
        self.assertFalse(set(first) & set(second))
        for name in first:
            self.assertLessEqual(len(name.split("/")[1] + "-0123456789-abcde"), 63)

    def test_the_ingress_has_tls_and_a_rate_limit(self):
        annotations = ALL["Ingress/orch-ingress"]["metadata"]["annotations"]
        self.assertEqual(annotations["cert-manager.io/cluster-issuer"], "letsencrypt")
        self.assertEqual(annotations["nginx.ingress.kubernetes.io/limit-rps"], "100")
        self.assertEqual(ALL["Ingress/orch-ingress"]["spec"]["tls"][0]["hosts"], ["orch.example.com"])
        objects = render("ingress: {controller: traefik}", samples=["production"])
        self.assertEqual(objects["Middleware/orch-ingress"]["spec"]["rateLimit"]["average"], 100)
        for name in ("Ingress/orch-ingress", "Service/orch"):
            self.assertIn("ops-orch-ingress@kubernetescrd", objects[name]["metadata"]["annotations"].values())

    def test_an_empty_list_of_peers_opens_no_port(self):
        rules = ALL["NetworkPolicy/orch-server"]["spec"]["ingress"]
        peers = {rule["ports"][0]["port"]: len(rule["from"]) for rule in rules}
        self.assertEqual(peers, {7400: 3, 7401: 2, 2181: 1})

    def test_monitoring_matches_the_servers_and_dashboards(self):
        (endpoint,) = ALL["ServiceMonitor/orch-server"]["spec"]["endpoints"]
        self.assertIn("--tls-name=" + endpoint["tlsConfig"]["serverName"], args(ALL, "server"))
        files = {f"orch-{file.name}": file.read_text() for file in Path("config/grafana").iterdir()}
        self.assertEqual(ALL["ConfigMap/orch-dashboards"]["data"], files)

    def test_old_snapshots_are_removed_only_after_a_new_one(self):
        (script,) = args(render("snapshots: {keep: 2}", samples=["production"]), "snapshot")
        old = [f"orch-2001010{day}T000000Z.snap" for day in (1, 2, 3)] + ["orch-0-mine.snap"]
        for save, code, kept in [("false", 1, old), ('touch "$3"', 0, old[2:])]:
            with tempfile.TemporaryDirectory() as directory:
                for name in old:
                    Path(directory, name).touch()
                mock = f'ORCH_CACERT=ca.pem; orch() {{ [ "$1" = ca ] || {save}; }}\n'
                self.assertEqual(subprocess.call(["sh", "-euc", mock + script], cwd=directory), code)
                self.assertEqual([name for name in old if Path(directory, name).exists()], kept)

    def test_mistakes_are_refused(self):
        for values, message in [
            ("existingSecret: ''", "existingSecret is required"),
            ("servers: {replicas: 2}", "replicas"),
            ("servers: {replcas: 3}", "replcas"),
            ("servers: {settings: {expect: 1}}", "servers.settings.expect is set by the chart"),
            ("workers: {autoscaling: {maxReplicas: 2}}", "workers.autoscaling.minReplicas"),
            ("proxies: {resources: null}", "proxies.resources.requests.cpu"),
            ("ingress: {host: ''}", "ingress.host"),
            ("caSecret: ''", "caSecret is missing"),
            ("agents: {enabled: true}", "networkPolicy.rpcFrom"),
            ("networkPolicy: {apiFrom: []}", "networkPolicy.apiFrom"),
            ("snapshots: {existingClaim: ''}", "snapshots.existingClaim"),
            ("snapshots: {keep: 0}", "keep"),
        ]:
            result = helm(values, samples=["production"])
            self.assertNotEqual(result.returncode, 0, values)
            self.assertIn(message, result.stderr)


unittest.main()
