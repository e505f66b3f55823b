//! Talks to the mail server. `lettre` speaks SMTP over our own TLS, so that the roots, the key
//! exchange and the errors are those of all other connections.

use std::error::Error;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use consortium_outbound::{Connector, root_cause};
use hyper::Uri;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Mail, Rcpt, Rset, Starttls};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, join, split};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::oauth::{NoToken, Oauth, read_secret};
use super::settings::{MailConfig, Tls};
use crate::access::provider::transport::without_secrets;

pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(60);
/// A server may scan a message before it responds, and giving up early would send it twice. This is
/// the time that RFC 5321 allows.
const ACCEPT_TIME_MAX: Duration = Duration::from_mins(10);
const QUIT_TIME_MAX: Duration = Duration::from_secs(2);
/// The enhanced status codes for an unknown recipient, and for a disabled or full mailbox
/// (RFC 3463). `lettre` leaves them in the text.
const UNKNOWN_RECIPIENT_CODE: &str = "): 5.1.1";
const MAILBOX_CODES: [&str; 3] = ["): 5.2.1 ", "): 5.2.2 ", "): 4.2.2 "];

pub(super) type Failure = Box<dyn Error + Send + Sync>;

pub(super) struct Server<'a> {
    pub(super) config: &'a MailConfig,
    address: Uri,
    connector: Connector,
    oauth: Option<Oauth<'a>>,
}

pub(super) struct Connection(AsyncSmtpConnection);

pub(super) enum Refusal {
    /// The person must correct their address.
    Address(String),
    /// Any other failure is an outage, which the operator must fix.
    Server(String),
}

impl<'a> Server<'a> {
    pub(super) fn new(config: &'a MailConfig) -> Self {
        let address = format!("smtp://{}", config.server).parse();
        Self {
            config,
            address: address.expect("the settings have been checked"),
            connector: Connector::system(),
            oauth: config.oauth.as_ref().map(Oauth::new),
        }
    }

    /// Does all that is the same for every recipient, so a failure here is the server's.
    pub(super) async fn connect(&self) -> Result<Connection, String> {
        let error = match timeout(RESPONSE_TIME_MAX, Box::pin(self.sign_in())).await {
            Ok(Ok(smtp)) => return Ok(Connection(smtp)),
            Ok(Err(error)) if error.is::<NoToken>() => return Err(error.to_string()),
            Ok(Err(error)) => error,
            Err(_) => "no response, so check the port and `tls`".into(),
        };
        let server = &self.address;
        let route = self.connector.describe(&*error);
        Err(format!("{server}: {} ({route})", root_cause(&*error)))
    }

    pub(super) async fn send(
        &self,
        mut connection: Connection,
        message: &Message,
    ) -> Result<(), Refusal> {
        let envelope = message.envelope();
        let bytes = message.formatted();
        let sent = timeout(ACCEPT_TIME_MAX, connection.0.send(envelope, &bytes)).await;
        connection.close().await;
        let error = match sent {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error,
            Err(_) => return Err(Refusal::Server(format!("{}: no response", self.address))),
        };

        // The library itself refuses an address whose letters the server does not support.
        let recipient = &envelope.to()[0];
        if error.is_client() && !recipient.to_string().is_ascii() {
            return Err(Refusal::Address(error.to_string()));
        }

        // The error may answer any command, and even a full mailbox can be the sender's.
        match timeout(RESPONSE_TIME_MAX, Box::pin(self.objection_to(recipient))).await {
            Ok(Ok(Some(reason))) => Err(Refusal::Address(reason)),
            Ok(_) | Err(_) => Err(Refusal::Server(format!("{}: {error}", self.address))),
        }
    }

    /// Returns the server's response to RCPT, if that blames `address`. Nothing is sent.
    ///
    /// Servers use the same codes for a wrong address and for a fault of the sender, so it also
    /// tries the postmaster, whom every domain must have (RFC 5321).
    async fn objection_to(&self, address: &Address) -> Result<Option<String>, Failure> {
        let postmaster = Address::new("postmaster", address.domain())?;
        let mut connection = Connection(self.sign_in().await?);
        let sender = &self.config.from.email;
        let other = connection.refusal_of(sender, &postmaster).await?;
        let own = connection.refusal_of(sender, address).await?;
        connection.close().await;

        Ok(own.filter(|own| is_about_recipient(own, other.as_deref())))
    }

    async fn sign_in(&self) -> Result<AsyncSmtpConnection, Failure> {
        let server = &self.address;
        let socket = self.connector.open(server).await?;
        let mut smtp = match self.config.tls {
            Tls::None => self.greet(Box::new(socket)).await?,
            Tls::Implicit => {
                let stream = self.connector.secure(server, socket).await?;
                self.greet(Box::new(stream)).await?
            }
            Tls::Starttls => self.start_tls(socket.into_std()?).await?,
        };

        let user = self.config.user.as_deref().unwrap_or_default();
        if let Some(oauth) = &self.oauth {
            oauth.authenticate(&mut smtp, user).await?;
        } else if let Some(path) = &self.config.password_file {
            let password = read_secret(path)?;
            let login = Credentials::new(user.to_owned(), password.clone());
            let response = smtp.auth(DEFAULT_MECHANISMS, &login).await;
            response.map_err(|error| without_secrets(error.to_string(), &[&password]))?;
        }

        let sender = self.config.from.email.clone();
        smtp.command(Mail::new(Some(sender), Vec::new())).await?;
        smtp.command(Rset).await?;
        Ok(smtp)
    }

    /// Uses two sessions on one socket, so that nothing from the unprotected one is kept.
    async fn start_tls(&self, socket: std::net::TcpStream) -> Result<AsyncSmtpConnection, Failure> {
        let plain = TcpStream::from_std(socket.try_clone()?)?;
        let started = self.greet(Box::new(plain)).await?.command(Starttls).await;
        started.map_err(|error| format!("STARTTLS has failed: {error}"))?;

        let socket = TcpStream::from_std(socket)?;
        let (reader, writer) = split(self.connector.secure(&self.address, socket).await?);

        // The library expects the server's greeting, which is not repeated (RFC 3207).
        let reader = b"220 ready\r\n".as_slice().chain(reader);
        self.greet(Box::new(join(reader, writer))).await
    }

    async fn greet(&self, stream: Box<dyn Stream>) -> Result<AsyncSmtpConnection, Failure> {
        let name = self.config.ehlo_name.as_deref();
        let name = ClientId::Domain(name.unwrap_or(self.config.from.email.domain()).to_owned());
        Ok(AsyncSmtpConnection::connect_with_transport(Box::new(stream), &name).await?)
    }
}

/// Returns whether the refusal of a recipient says something that is not true of the postmaster.
fn is_about_recipient(refusal: &str, of_postmaster: Option<&str>) -> bool {
    let Some(other) = of_postmaster else {
        return true;
    };
    let is_own = |code: &&str| refusal.contains(code) && !other.contains(code);
    refusal.contains(UNKNOWN_RECIPIENT_CODE) || MAILBOX_CODES.iter().any(is_own)
}

impl Connection {
    /// Returns the server's refusal of `recipient`. Each try is a transaction of its own, because a
    /// server can limit the recipients of one.
    async fn refusal_of(
        &mut self,
        sender: &Address,
        recipient: &Address,
    ) -> Result<Option<String>, Failure> {
        let smtp = &mut self.0;
        smtp.command(Mail::new(Some(sender.clone()), Vec::new()))
            .await?;
        let response = smtp.command(Rcpt::new(recipient.clone(), Vec::new())).await;

        // This fails if the server has hung up, which says nothing about the recipient.
        smtp.command(Rset).await?;
        Ok(response.err().map(|error| error.to_string()))
    }

    pub(super) async fn close(mut self) {
        timeout(QUIT_TIME_MAX, self.0.abort()).await.ok();
    }
}

trait Stream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Stream for T {}

impl AsyncTokioStream for Box<dyn Stream> {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recipient_is_blamed_only_for_what_is_not_also_said_of_the_postmaster() {
        let full = "permanent error (554): 5.2.2 mailbox full";
        let unknown = "permanent error (550): 5.1.1 no such user";
        let relay = "permanent error (550): 5.7.1 relaying denied";
        for (refusal, of_postmaster, is_blamed) in [
            (relay, None, true),
            (relay, Some(relay), false),
            (unknown, Some(unknown), true),
            (full, Some(unknown), true),
            (full, Some(full), false),
        ] {
            let verdict = is_about_recipient(refusal, of_postmaster);
            assert_eq!(verdict, is_blamed, "{refusal} beside {of_postmaster:?}");
        }
    }
}
