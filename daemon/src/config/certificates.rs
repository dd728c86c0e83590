//! Opens the certificates directory, and decides whether clients get TLS.

use std::sync::Arc;

use holdfast_node::failure::FatalError;
use holdfast_tls::Certs;

use super::{Config, Listen, Role, console::ConsoleAddress};

impl Config {
    /// Reads the certificates directory; `None` without TLS. A gateway needs only the CAs, and
    /// serves plain HTTP if it has no certificate.
    ///
    /// # Errors
    /// [`FatalError`] for unusable files, and if plain HTTP would be reachable from other machines
    /// although the operator has not allowed that.
    pub fn open_certs(&self) -> Result<Option<Arc<Certs>>, FatalError> {
        let Some(dir) = &self.certs_dir else { return Ok(None) };
        let certs = match self.role {
            Role::Server { .. } => Certs::open(dir)?,
            Role::Gateway { .. } => Certs::open_with_optional_certificate(dir)?,
        };
        if !certs.has_certificate()
            && !self.allows_plain_http
            && let Some(exposed) = self.exposed_address()
        {
            return Err(FatalError::new(
                format!(
                    "invalid settings: {} has no public.crt and private.key, so {exposed} would \
                     serve plain HTTP to other machines",
                    dir.display()
                ),
                "listen on a loopback address such as 127.0.0.1, add the certificate and its key, \
                 or set HOLDFAST_ALLOW_PLAIN_HTTP=on",
            ));
        }
        Ok(Some(certs))
    }

    /// The address of S3 or the console, if it is not a loopback address.
    fn exposed_address(&self) -> Option<Listen> {
        let console = match self.console.address {
            ConsoleAddress::Fixed(at) | ConsoleAddress::Preferred(at) => Some(at),
            ConsoleAddress::Off | ConsoleAddress::Invalid => None,
        };
        std::iter::once(self.listen).chain(console).find(|at| !at.is_loopback())
    }
}
