//! [`Client`] methods for the API endpoints.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chisme::internal::Seed;
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

use super::connection::{Client, ClientError, EventStream, UpgradedStream};
use crate::api::cookie_text::CookieText;
use crate::api::json::{Instance, Member};
use crate::api::keys::{AddedKey, KeyStep, MemberKeysRow, NewKey};
use crate::api::leaders::{CANDIDACY_PROTOCOL, CandidacyRequest, Job};
use crate::api::members::{
    BlockRequest, ConnectAnswer, ConnectRequest, ForgetRequest, PingAnswer, PingRequest,
};
use crate::api::messages::PublishRequest;
use crate::api::reload::Reloaded;
use crate::api::services::{ServiceHealth, ServiceSpec, StatusChange, TagChanges};
use crate::api::status::{Readiness, StatusReport};

/// The characters to percent-encode: everything except `/`, which names may contain, and the
/// unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

impl Client {
    /// Returns all members, including the agent itself and members that are down or have left.
    pub(crate) async fn members(&self) -> Result<Vec<Member>, ClientError> {
        self.call(Method::GET, "/v1/members", &()).await
    }

    /// Returns the services of all members, in any status.
    pub(crate) async fn services(&self) -> Result<Vec<Instance>, ClientError> {
        self.call(Method::GET, "/v1/services", &()).await
    }

    /// Returns the instances of the service `name` that are available to handle requests.
    pub(crate) async fn instances(&self, name: &str) -> Result<Vec<Instance>, ClientError> {
        self.call(Method::GET, &format!("/v1/instances/{}", escape(name)), &()).await
    }

    /// Registers a local service, or renews `holder`'s lease.
    pub(crate) async fn register(
        &self,
        name: &str,
        spec: &ServiceSpec,
        holder: &str,
    ) -> Result<(), ClientError> {
        self.call(Method::PUT, &service_path(name, Some(holder)), spec).await
    }

    /// Returns the health of a local service, or of `holder`'s registration of it.
    pub(crate) async fn service_health(
        &self,
        name: &str,
        holder: Option<&str>,
    ) -> Result<ServiceHealth, ClientError> {
        self.call(Method::GET, &service_path(name, holder), &()).await
    }

    /// Changes the status of a local service.
    pub(crate) async fn set_status(
        &self,
        name: &str,
        change: &StatusChange,
        holder: Option<&str>,
    ) -> Result<(), ClientError> {
        self.call(Method::PATCH, &service_path(name, holder), change).await
    }

    /// Deregisters a local service.
    pub(crate) async fn deregister(
        &self,
        name: &str,
        holder: Option<&str>,
    ) -> Result<(), ClientError> {
        self.call(Method::DELETE, &service_path(name, holder), &()).await
    }

    /// Reports that `holder`'s program has failed with an exit status.
    pub(crate) async fn report_crash(
        &self,
        name: &str,
        holder: &str,
        status: u8,
    ) -> Result<(), ClientError> {
        let path = format!("{}&crashed_with={status}", service_path(name, Some(holder)));
        self.call(Method::DELETE, &path, &()).await
    }

    /// Returns the jobs that have candidates.
    pub(crate) async fn jobs(&self) -> Result<Vec<Job>, ClientError> {
        self.call(Method::GET, "/v1/leaders", &()).await
    }

    /// Fails with the reason, unless the agent is ready and its candidate for `job` can vote.
    pub(crate) async fn candidate_readiness(&self, job: &str) -> Result<Readiness, ClientError> {
        self.call(Method::GET, &format!("/ready?candidate={}", escape(job)), &()).await
    }

    /// Opens the connection of a candidacy.
    pub(crate) async fn candidacy(
        &self,
        job: &str,
        request: &CandidacyRequest,
    ) -> Result<UpgradedStream, ClientError> {
        self.upgrade(&format!("/v1/leaders/{}", escape(job)), CANDIDACY_PROTOCOL, request).await
    }

    /// Returns the tags of the agent's node.
    pub(crate) async fn tags(&self) -> Result<BTreeMap<String, String>, ClientError> {
        self.call(Method::GET, "/v1/tags", &()).await
    }

    /// Replaces all tags of the agent's node.
    pub(crate) async fn set_tags(
        &self,
        tags: &BTreeMap<String, String>,
    ) -> Result<(), ClientError> {
        self.call(Method::PUT, "/v1/tags", tags).await
    }

    /// Changes or removes some tags of the agent's node.
    pub(crate) async fn change_tags(&self, changes: &TagChanges) -> Result<(), ClientError> {
        self.call(Method::PATCH, "/v1/tags", changes).await
    }

    /// Returns the names of the other nodes that are up.
    pub(crate) async fn nodes(&self) -> Result<Vec<String>, ClientError> {
        self.call(Method::GET, "/v1/nodes", &()).await
    }

    /// Makes the agent connect to `peer`.
    pub(crate) async fn connect(&self, peer: &Seed) -> Result<ConnectAnswer, ClientError> {
        self.call(Method::POST, "/v1/connect", &ConnectRequest { peer: peer.to_string() }).await
    }

    /// Makes the agent ping the member `name`.
    pub(crate) async fn ping(&self, name: &str) -> Result<PingAnswer, ClientError> {
        self.call(Method::POST, "/v1/ping", &PingRequest { name: name.to_owned() }).await
    }

    /// Permanently removes a down member from the cluster.
    pub(crate) async fn forget(&self, name: &str) -> Result<(), ClientError> {
        self.call(Method::POST, "/v1/forget", &ForgetRequest { name: name.to_owned() }).await
    }

    /// Returns the status of the agent.
    pub(crate) async fn status(&self) -> Result<StatusReport, ClientError> {
        self.call(Method::GET, "/v1/status", &()).await
    }

    /// Returns the keys of all members.
    pub(crate) async fn keys(&self) -> Result<Vec<MemberKeysRow>, ClientError> {
        self.call(Method::GET, "/v1/keys", &()).await
    }

    /// Installs the key for `cookie` on all members. The agent generates a cookie if none is given.
    pub(crate) async fn add_key(
        &self,
        cookie: Option<CookieText>,
    ) -> Result<AddedKey, ClientError> {
        self.call(Method::POST, "/v1/keys", &NewKey { cookie }).await
    }

    /// Applies a rotation step for the given key ID on all members.
    pub(crate) async fn use_key(
        &self,
        key: &str,
        step: KeyStep,
    ) -> Result<Vec<MemberKeysRow>, ClientError> {
        self.call(Method::PUT, &format!("/v1/keys/{key}"), &step).await
    }

    /// Revokes the given key ID on all members.
    pub(crate) async fn revoke_key(&self, key: &str) -> Result<Vec<MemberKeysRow>, ClientError> {
        self.call(Method::DELETE, &format!("/v1/keys/{key}"), &()).await
    }

    /// Makes the agent leave the cluster and stop.
    pub(crate) async fn leave(&self) -> Result<(), ClientError> {
        self.call(Method::POST, "/v1/leave", &()).await
    }

    /// Makes the agent reload its configuration, and waits for the result.
    pub(crate) async fn reload(&self) -> Result<Reloaded, ClientError> {
        self.call(Method::POST, "/v1/reload", &()).await
    }

    /// Puts the agent's node into maintenance, or replaces the reason.
    pub(crate) async fn start_maintenance(&self, reason: &str) -> Result<(), ClientError> {
        self.put(&format!("/v1/agent/maintenance?enable=true&reason={}", escape(reason))).await
    }

    /// Ends the maintenance of the agent's node, if there is one.
    pub(crate) async fn end_maintenance(&self) -> Result<(), ClientError> {
        self.put("/v1/agent/maintenance?enable=false").await
    }

    /// Makes the agent re-resolve its seeds immediately.
    pub(crate) async fn refresh(&self) -> Result<(), ClientError> {
        self.call(Method::POST, "/v1/refresh", &()).await
    }

    /// Makes the agent drop all datagrams to and from `addrs`. An empty list unblocks all
    /// addresses.
    pub(crate) async fn block(&self, addrs: Vec<SocketAddr>) -> Result<(), ClientError> {
        self.call(Method::POST, "/v1/block", &BlockRequest { addrs }).await
    }

    /// Streams the agent's events, starting with a `snapshot`.
    pub(crate) async fn events(&self) -> Result<EventStream, ClientError> {
        self.follow("/v1/events").await
    }

    /// Streams the agent's events, starting with up to `count` past events.
    pub(crate) async fn events_with_history(
        &self,
        count: usize,
    ) -> Result<EventStream, ClientError> {
        self.follow(&format!("/v1/events?past={count}")).await
    }

    /// Sends a message to all members.
    pub(crate) async fn publish(
        &self,
        topic: &str,
        message: &PublishRequest,
    ) -> Result<(), ClientError> {
        self.call(Method::POST, &messages_path(topic), message).await
    }

    /// Streams a topic's messages. If `known` is given, the stream resumes after the message with
    /// that ID.
    pub(crate) async fn messages(
        &self,
        topic: &str,
        known: Option<String>,
    ) -> Result<EventStream, ClientError> {
        self.follow_after(&messages_path(topic), known).await
    }
}

fn service_path(name: &str, holder: Option<&str>) -> String {
    let name = escape(name);
    match holder {
        Some(holder) => format!("/v1/services/{name}?holder={}", escape(holder)),
        None => format!("/v1/services/{name}"),
    }
}

/// Returns the URL path for a topic, escaped because topics can contain arbitrary text.
fn messages_path(topic: &str) -> String {
    format!("/v1/messages/{}", escape(topic))
}

fn escape(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, ESCAPED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_keep_slashes_and_escape_the_rest() {
        assert_eq!(messages_path("a/b-c._~ ?#%é"), "/v1/messages/a/b-c._~%20%3F%23%25%C3%A9");
        assert_eq!(service_path("shop/api", Some("a&b")), "/v1/services/shop/api?holder=a%26b");
    }
}
