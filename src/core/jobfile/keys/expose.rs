//! The keys below `expose`.

use super::{Key, key};

/// Keys of a port in `expose`.
pub(crate) const EXPOSE: &[Key] = &[
    key(
        "host",
        "HTTP: a host name, or a list; *.example.org for any name before the first dot [default: any]",
    ),
    key(
        "path",
        "HTTP: what the path begins with, in whole segments, or a list; /cart* is for /carts too \
         [default: /]",
    ),
    key(
        "port",
        "a port of its own on all proxies, or auto: one from 10000 to 19999 [default: auto for TCP, \
         none for HTTP]",
    ),
    key(
        "mode",
        "http, tcp, udp, or tls: by host name, still encrypted [default: http with host or path]",
    ),
    key(
        "balance",
        "round-robin; least-requests: the replica with the fewest at the moment; source: always the \
         same for an address [default: round-robin]",
    ),
    key("sticky", "HTTP: true keeps a client at its replica, by a cookie [default: false]"),
    key(
        "redirect_to_https",
        "HTTP: true answers requests without TLS with a redirect [default: true with auth]",
    ),
    key(
        "priority",
        "HTTP: of the project's routes that match, the one with the highest wins [default: 0]",
    ),
    key(
        "group",
        "only proxies of this group (--proxy-group), or a list [default: those without one]",
    ),
    key(
        "share",
        "a name: jobs of the project with the same one may have the same host, path and port, and \
         their replicas share the traffic",
    ),
    key(
        "timeout",
        "HTTP: how long a replica may take to respond; UDP: how long a client may be idle [default: 1m]",
    ),
    key(
        "max_requests",
        "requests or connections at a time on each proxy, which refuses more [default: 10000]",
    ),
    key("strip_prefix", "HTTP: true removes the path from a request [default: false]"),
    key(
        "prefix_redirects",
        "with strip_prefix: true redirects /app to /app/, and adds the path to Location [default: false]",
    ),
    key("upstream", "HTTP: what replicas speak: http, https or h2c [default: http]"),
    key("ca", "with https: the PEM text of the replicas' authority [default: the host's]"),
    key("insecure", "with https: true accepts any certificate [default: false]"),
    key(
        "server_name",
        "with https: the name in the replicas' certificate [default: the first host]",
    ),
    key("proxy_protocol", "v1 or v2: connections to replicas begin with a PROXY header"),
    key("headers", "HTTP: headers to set in the request and the response"),
    key("allow", "a list of the addresses and ranges that may connect [default: all]"),
    key("auth", "HTTP: how clients log in: basic or forward"),
    key("rate_limit", "requests or connections of one address, for example 100/s"),
    key("max_body", "HTTP: the largest body of a request, for example 10Mi [default: any]"),
    key("buffer_requests", "HTTP: true reads a body first, and sends its length [default: false]"),
    key("keep_header_case", "HTTP: true keeps the case of header names [default: false]"),
    key("reuse_connections", "HTTP: false opens a connection for each request [default: true]"),
    key("compress", "HTTP: true compresses text with gzip [default: false]"),
    key("redirect_from", "HTTP: host names that redirect to the first host"),
    key("access_log", "HTTP: true logs each request, for orch logs --proxy [default: false]"),
    key("acme", "HTTP: false orders no certificate for its host names [default: true]"),
];

pub(crate) const HEADERS: &[Key] = &[
    key("request", "a map from header to value; an empty value removes the header"),
    key("response", "the same for the response"),
];

pub(crate) const AUTH: &[Key] = &[
    key("basic", "asks for a user and a password"),
    key("forward", "the URL of a service that allows a request by answering 2xx"),
    key("headers", "with forward: headers of its answer that the replica gets"),
];

pub(crate) const BASIC: &[Key] = &[
    key("secret", "the secret with an htpasswd file"),
    key("users", "or its lines, USER:HASH, which all readers of the job can see"),
    key("realm", "the name in the password prompt [default: the job's]"),
    key("allow_preflight", "true: CORS preflight requests need no password [default: false]"),
];
