//! `orch certificate`: the TLS certificates that proxies present for the host names of services.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use reqwest::Method;

use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::limits::CERTIFICATE_BYTES_MAX;
use crate::model::expose::HostPattern;
use crate::output::format::until;
use crate::output::{Cell, note};
use crate::view::Page;
use crate::view::proxy::CertificateRow;

/// Verbs of `orch certificate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch certificate add shop.pem                       one file with chain and key
  orch certificate add fullchain.pem privkey.pem      as certbot writes them
  orch certificate ls                                 with those got by ACME, and what failed
  orch certificate rm shop.example.org
All proxies use a new certificate within moments, without dropping a connection.")]
pub(crate) struct CertificateArgs {
    #[command(subcommand)]
    verb: CertificateVerb,
}

#[derive(Debug, Subcommand)]
enum CertificateVerb {
    /// Add a certificate with its chain and private key, or replace the one with the same first host name
    Add {
        /// PEM files, which together have the certificate, its chain and its key
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// List certificates, and host names for which none could be got
    Ls,
    /// Remove a certificate
    Rm {
        /// Its first host name
        #[arg(value_name = "HOST")]
        host: HostPattern,
    },
}

async fn list(context: &Context) -> Result<Vec<CertificateRow>, Failure> {
    Ok(context.client.json::<Page<CertificateRow>>(ApiCall::get(["certificates"])).await?.items)
}

pub(crate) async fn run(args: CertificateArgs, context: &Context) -> Outcome {
    let output = &context.output;
    match args.verb {
        CertificateVerb::Add { files } => {
            let mut pem = Vec::new();
            for path in files {
                let read = std::fs::read(&path);
                let read =
                    read.map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
                pem.extend(read);
                pem.push(b'\n');
                if pem.len() > CERTIFICATE_BYTES_MAX {
                    let message = format!("{} is too large for a certificate", path.display());
                    return Err(Failure::usage(message));
                }
            }
            let before = list(context).await?;
            let call =
                ApiCall::new(Method::POST, ["certificates"]).body(pem, "application/x-pem-file");
            let row: CertificateRow = context.client.json(call).await?;
            output.value(&row, || {
                let ends = row.valid_until.map(|end| until(output.now, end)).unwrap_or_default();
                format!("added a certificate for {}, which ends {ends}", row.hosts.join(", "))
            })?;
            let replaced = before.iter().filter(|old| old.hosts.first() == row.hosts.first());
            let lost = replaced.flat_map(|old| &old.hosts).filter(|host| !row.hosts.contains(host));
            for host in lost {
                note(&format!(
                    "warning: the certificate that it replaces was also for {host}, which has none of \
                     its own now"
                ));
            }
        }
        CertificateVerb::Ls => {
            let rows = list(context).await?;
            let headers = ["HOSTS", "ORIGIN", "ENDS", "PROBLEM"];
            let none = "no certificates; proxies show those of the cluster's authority";
            output.rows(&rows, &headers, none, |row| {
                let again = row.again_at.map(|at| format!(" (again {})", until(output.now, at)));
                let problem = row.problem.clone().map(|why| why + &again.unwrap_or_default());
                let cells: Vec<Cell> = vec![
                    row.hosts.join(", ").into(),
                    row.origin.clone().into(),
                    row.valid_until.map_or("-".to_owned(), |end| until(output.now, end)).into(),
                    problem.unwrap_or_else(|| "-".to_owned()).into(),
                ];
                cells
            })?;
        }
        CertificateVerb::Rm { host } => {
            let call = ApiCall::new(Method::DELETE, ["certificates", host.as_str()]);
            context.client.send(call.hint("orch certificate ls")).await?;
            output.value(&serde_json::json!({ "removed": host }), || format!("{host} removed"))?;
        }
    }
    Ok(Exit::DONE)
}
