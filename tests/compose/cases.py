"""Compose applications for compare.py: lists of spellings, and random combinations from a seed.

Left out, since orch does not follow Compose 5.5 there: `!reset` of a variable that was set in a list
(Compose keeps it), a key twice in each of two merged lists (it takes the first), an empty `name` of a
volume, `{{` in an unused default (it leaves a brace), a bare `\\0` in `.env`, durations in `us`, and
`$$$$NAME` in a check.
"""

import itertools
import json
import random
from collections.abc import Iterator

Files = dict[str, str]

SHELL = {"SET": "shell", "EMPTY": "", "HASH": "#ops", "TWO": "a b"}
DECLARED = """volumes: { vol: , other: }
networks: { n: , m: }
secrets: { s: { environment: SET }, t: { environment: TWO } }
configs: { c: { content: one }, d: { content: two } }
"""
BESIDE = {
    "a.env": "A=a\nB=a\n",
    "b.env": "B=b\nC=${A}b\n",
    "sub/a.env": "A=sub\n",
    "sub/b.env": "B=sub\n",
    "raw.env": "A='1' # x\n  B=$A \n # c\nSET\nNONE\n",
}

COMMANDS = [
    "a #b c", "#a", "a ${HASH} $TWO", "a && b", "a; b", "a | b", "a > b", "a 2>b", "a '&&' b", "a (b)",
    "a $$(b c) d", "a `b c` d", 'a "$$(b c)"', r"a\ b", r"a\nb\tc", r'"a\nb\q\"\\"', r"'a\nb\'", "a '' b",
    'a"b c"d', "a\nb", "a \\\n b", 'a "b \\\n c"', "a\\", "a 'b", "", " ", "a\u00a0b", "$${{ a b }}", "a)",
]
REFERENCES = [
    "$SET${SET}$$SET", "${NONE:-a}${EMPTY-b}${EMPTY:+c}${EMPTY+d}", "${NONE:-${NONE:-$SET}}", "$", "a$ $1",
    "${NONE:-{a}}", "${SET:-{a}}", '${SET:-{"a":{"b":1}}}', "${SET:-{}}", "${SET:-a}}", "${NONE:-{a}", "{${SET:-a}}",
    "${NONE:-{{.A}}}", "${NONE:-$$}", "${NONE:-$${A}}", "${SET:-$${A}}", "${NONE-a:-b}", "${SET:-${NONE:?x}}",
    "${NONE:?x}", "${SET", "${}", "${SET:a}", "${SET/a/b}", "${ SET }", "$$${SET}", "${NONE:-a\nb}",
]
LINES = [
    "A=#x1", "A= #x", "A=x #y", "A=x\t#y", "A=x#y", "A=x  ", "A = x", "A: x", "export A=x", "A='x' #y",
    'A="x"#y', 'A="x" y', 'A="x"B=y', "A='x''y'", "A=x\"y\"", r"A=x\ny\$SET", r'A="\a\b\f\v\n\r\t\\\q\$SET"',
    r'A="\0101\x41\c"', r"A='x\\'", r"A='x\'y\n'", r'A="\\$SET"', "A=$$SET", "A='$SET'", 'A="x\ny"',
    'A="x\r\ny"\r', "A=x\r", "\ufeffA=x", "SET=own\nA=$SET", "B=1\nB=2\nA=$B", "A=1\nA", "SET", "A", "A # x",
    "A=`x y`", "A=\u00a0x\u00a0", "A.b-c[0]=x", "Ä=x", "1A=x", "A=${NONE:-x #y}", "A=\nB=x", "A=x \\\nB=y",
]
BOOLEANS = ["true", "True", "TRUE", "yes", "Y", "on", "false", "False", "no", "n", "OFF", "1", ""]
KEYS = {
    "environment": [
        "{ A: 1, B: 2 }", "[A=3, A=4, SET, NONE]", "{ A: }", "[B]", "{ A: '' }",
        "{ A: 1.10, B: 010, C: 0x1f, D: 1e3, E: 1_000, F: True, G: yes, H: +1, I: .5, J: 1.0, K: 089 }",
        "{ A: 2024-01-02, B: 12:30, C: 123456789012345678901234, D: 0.00001, E: 0o17, F: 1234567.5 }",
        "['${SET}=x']", "{ '${SET}': x }",
    ],
    "env_file": ["a.env", "b.env", "[b.env, a.env]", "[{ path: none.env, required: 'False' }, /dev/null]",
                 "[{ path: raw.env, format: raw }]"],
    "command": ["a b", "[c, '1']", "[]", "''"],
    "entrypoint": ["a b", "[]", "''"],
    "labels": ["{ a: 1.50, b: }", "[a=2, b=x=y, c]", "{ a: }", "{ command: x, dns: y }", "{ dns: z }"],
    "ports": [
        "['80:80']", "[80, 80]", "['80:80/tcp', '80:80']", "['53:53/UDP']", "['127.0.0.1:80:80', '[::1]:80:80']",
        "['0.0.0.0:80:80', '[::]:80:80']", "['10000-10100:10000-10100/udp']", "['80-82:80-82']", "['0:80']",
        "[{ target: 80, published: '80', name: Web UI, app_protocol: http }]", "['127.0.0.1::80', '81-82']",
        "['::1:90:80', '${EMPTY}:91']", "[{ target: 80, published: 0, protocol: UDP }]", "['8000-8002:80']",
    ],
    "volumes": [
        "['./a:/data/']", "['./b:/data']", "['vol:/data:ro']", "[/data]", "['vol:/a//b', 'other:/a/b']", "['.:/x:ro,rw']",
        "['~/a:/x', '../a/:/y:z']", "[{ type: bind, source: a, target: /data/, read_only: 'yes' }]",
        "[{ type: volume, source: vol, target: /data, volume: { subpath: a/b, nocopy: 'True' } }]",
        "[{ type: volume, source: '', target: /data }]",
    ],
    "tmpfs": ["/a", "/b", "[/a, /c]", "['/a:size=1m']"],
    "dns": ["1.1.1.1", "9.9.9.9", "[1.1.1.1, 8.8.8.8]"],
    "dns_search": ["a", "b", "[a, c]"],
    "extra_hosts": ["['a:10.0.0.1']", "{ b: 10.0.0.2 }", "{ a: 10.0.0.3 }", "['a=10.0.0.1', 'c=[::1]']"],
    "sysctls": ["[a=1, c=3]", "{ a: 2, b: 1 }"],
    "cap_add": ["[NET_ADMIN]", "[NET_ADMIN, CHOWN]"],
    "ulimits": ["{ nofile: 5 }", "{ nofile: { soft: 1, hard: 2 }, nproc: '3' }"],
    "logging": ["{ driver: local, options: { a: b } }", "{ driver: syslog }", "{ options: { c: d } }"],
    "networks": ["[n]", "{ n: { aliases: [x] } }", "{ n: { aliases: [y] }, m: }"],
    "secrets": ["[s]", "[{ source: t, target: /run/secrets/s }]", "[{ source: s, mode: 0440 }]",
                "[{ source: s, mode: 288 }]", "[{ source: s, mode: '440' }]"],
    "configs": ["[c]", "[{ source: d, target: /c }]"],
    "devices": ["[/dev/a]", "['/dev/b:/dev/a:r']"],
    "depends_on": ["[b]", "{ b: { condition: service_healthy } }"],
    "healthcheck": [
        "{ test: 'a #b', interval: 1m30s, retries: 5 }", "{ test: [CMD-SHELL, a, -U, b], timeout: 1.5s }",
        "{ test: [CMD, a], interval: 0s, timeout: 0s, retries: 0, start_period: 0s, start_interval: 0s }",
        "{ disable: 'True' }", "{ test: [NONE] }", "{ test: 'echo $$A', timeout: 500ms }",
    ],
    "mem_limit": ["0", "'0'", "64M", "1.5gb", "'64 MiB'", "0m", "-1"],
    "mem_reservation": ["0", "32m"],
    "cpus": ["0", "'0.0'", "0.05", "'1.5'"],
    "cpu_shares": ["0", "512"],
    "shm_size": ["0", "1G"],
    "pids_limit": ["-1", "5"],
    "deploy": ["{ resources: { limits: { cpus: '0', memory: '0', pids: 0 } } }", "{ replicas: '2' }",
               "{ resources: { reservations: { memory: 32M, cpus: '0.01' } } }"],
    "user": ["'1000'", "''"],
    "stop_grace_period": ["0s", "1m1s"],
    "pull_policy": ["daily", "every_12h", "if_not_present", "build"],
}
CONJUNCTIONS = [
    "env_file: a.env, environment: [A]", "env_file: b.env, environment: { A: own }",
    "mem_limit: 64m, deploy: { resources: { limits: { memory: 64M } } }",
    "cpus: 1, deploy: { resources: { limits: { cpus: '1.0' } } }", "network_mode: ''",
    "sysctls: [a=1, a=3]",
]


def service(keys: str) -> str:
    return f"services:\n  a: {{ image: x, {keys} }}\n  b: {{ image: x }}\n"


def application(keys: str, files: Files | None = None) -> Files:
    return {"compose.yaml": service(keys) + DECLARED, **(files or {})}


def with_line(line: str) -> Iterator[Files]:
    yield application("env_file: x.env", {"x.env": line + "\n"})
    yield application("environment: { A: '${A-unset}' }", {".env": line + "\n"})


def single() -> Iterator[Files]:
    for command in COMMANDS:
        yield application(f"command: {json.dumps(command)}")
    for text in REFERENCES:
        yield application(f"environment: {{ A: {json.dumps(text)} }}")
    for line in LINES:
        yield from with_line(line)
    for key, values in KEYS.items():
        yield from (application(f"{key}: {value}") for value in values)
    own = {"x.env": "A=x\nC=$A$B$SET\n"}
    for environment in ("{}", "{ A: own, B: own, SET: own }", "[A, B]"):
        yield application(f"env_file: [a.env, x.env], environment: {environment}", own)
    yield from map(application, CONJUNCTIONS)
    for word in BOOLEANS:
        keys = "read_only: $B, init: $B, privileged: $B, volumes: [vol:/v], networks: [n, m]"
        top = "volumes: { vol: { external: $B } }\nnetworks: { n: { internal: $B }, m: { external: $B } }"
        yield {"compose.yaml": service(keys) + top, ".env": f"B={word}\n"}
    yield {"compose.yaml": "name: my_app\nservices: { a: { build: . } }"}


def discovered() -> Iterator[Files]:
    names = [f"{stem}%s.{end}" for stem in ("compose", "docker-compose") for end in ("yaml", "yml")]
    for pair in itertools.combinations(names, 2):
        first = {name % "": service(f"hostname: {name % ''}") for name in pair}
        yield first | {name % ".override": service(f"user: {name % ''}") for name in pair}
    files = {"1.yaml": service("volumes: [vol:/v]"), "2.yaml": "volumes: { vol: { name: x } }"}
    yield files | {".env": "COMPOSE_FILE=1.yaml:2.yaml\n"}
    yield application("", {".env": "COMPOSE_FILE=compose.yaml\n", "compose.override.yaml": service("user: x")})
    below = {"sub/c.yaml": service("user: $A$B, volumes: [./a:/a]"), "sub/.env": "A=c\nB=d\n"}
    yield below | {".env": "COMPOSE_FILE=sub/c.yaml\nA=a\n"}


def merged() -> Iterator[Files]:
    for key, values in KEYS.items():
        pairs = list(itertools.permutations(values, 2))
        pairs += [(values[0], later) for later in ("null", "!reset null", f"!override {values[1]}")]
        for earlier, later in pairs:
            yield application(f"{key}: {earlier}", {"compose.override.yaml": service(f"{key}: {later}")})
        for earlier, later in itertools.pairwise(values):
            extends = f"extends: {{ file: sub/base.yaml, service: a }}, {key}: {later}"
            yield application(extends, {"sub/base.yaml": service(f"{key}: {earlier}")})
        for value in values:
            yield {"compose.yaml": "include: [sub/i.yaml]", "sub/i.yaml": service(f"{key}: {value}") + DECLARED}
    reset = {"compose.override.yaml": service("environment: { A: !reset null }")}
    yield application("environment: { A: 1, B: 2 }", reset)
    included = {"sub/i.yaml": service("env_file: x.env"), "sub/x.env": "A=$B\n", "sub/.env": "B=1\n"}
    yield included | {"compose.yaml": "include: [sub/i.yaml]"}


def drawn(seed: int, count: int) -> Iterator[Files]:
    source = random.Random(seed)
    pieces = ["a", "n", " ", " ", "#", "'", '"', "\\", "=", "$SET", "$$", "${NONE:-x y}", "\t", "é", "''", '"b c"']
    for _ in range(count):
        text = "".join(source.choices(pieces, k=source.randint(1, 7)))
        yield application(f"command: {json.dumps(text)}")
        yield from with_line(source.choice(["A=%s", 'A="%s"', "A='%s'"]) % text)
        chosen = source.sample(sorted(KEYS), 5)
        earlier, later = (", ".join(f"{key}: {source.choice(KEYS[key])}" for key in chosen) for _ in range(2))
        yield application(earlier, {"compose.override.yaml": service(later)})
