//! Service discovery.

use std::time::{SystemTime, UNIX_EPOCH};

use ostler_client::Client;
use serde::{Deserialize, Serialize};

use crate::ephemeral_node::join;
use crate::error::Error;
use crate::group::Group;
use crate::presence::Presence;

/// A registry of named services and the addresses of their instances.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::{Instance, Services};
///
/// let services = Services::new(&client, "/services");
/// let mut here = services.register(&Instance::new("web", "host-1", "10.0.0.1", 8080));
/// here.announced().await?;
/// for instance in services.instances("web").await? {
///     println!("{:?}:{:?}", instance.address, instance.port);
/// }
/// here.withdraw().await;
/// # Ok(()) });
/// ```
///
/// Znodes and data are the same as those of Curator's `ServiceDiscovery`.
#[derive(Clone, Debug)]
pub struct Services {
    client: Client,
    path: String,
}

/// An instance of a service.
///
/// ```
/// use ostler_recipes::Instance;
///
/// let mut instance = Instance::new("web", "host-1", "10.0.0.1", 8080);
/// instance.ssl_port = Some(8443);
/// instance.payload = "eu-west".into();
/// ```
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
// Curator's type for an instance that is deleted with its session. Curator's other types are read as this one.
#[serde(tag = "serviceType", rename = "DYNAMIC", rename_all = "camelCase", default)]
pub struct Instance {
    /// The service's name.
    pub name: String,
    /// The instance's id, unique within the service.
    pub id: String,
    /// A host's name or address.
    pub address: Option<String>,
    /// The instance's port.
    pub port: Option<u16>,
    /// The instance's TLS port.
    pub ssl_port: Option<u16>,
    /// Any further information. Curator's programs expect the class of a Java object in `@class`.
    pub payload: serde_json::Value,
    /// Registration time, in milliseconds since the Unix epoch.
    #[serde(rename = "registrationTimeUTC")]
    pub registration_time_ms: u64,
}

impl Instance {
    /// Creates an instance that listens on `address` and `port`.
    ///
    /// ```
    /// let instance = ostler_recipes::Instance::new("web", "host-1", "10.0.0.1", 8080);
    /// assert_eq!((instance.address.as_deref(), instance.port), (Some("10.0.0.1"), Some(8080)));
    /// let with_tls = ostler_recipes::Instance { ssl_port: Some(8443), ..instance };
    /// # assert_eq!(with_tls.port, Some(8080));
    /// ```
    pub fn new(name: &str, id: &str, address: &str, port: u16) -> Instance {
        Instance {
            name: name.to_owned(),
            id: id.to_owned(),
            address: Some(address.to_owned()),
            port: Some(port),
            ..Instance::default()
        }
    }

    /// Parses an instance from a znode's data, for programs that track a service with a [`Cache`](crate::Cache).
    /// Returns `None` if the data is not an instance.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Instance, Services};
    ///
    /// let services = Services::new(&client, "/services");
    /// # let mut here = services.register(&Instance::new("web", "host-1", "10.0.0.1", 8080));
    /// # here.announced().await?;
    /// let mut web = services.service("web").watch().await?;
    /// web.completed().await?;
    /// // The cache also contains the service's own znode, which is not an instance.
    /// let ports: Vec<_> = web.nodes().filter_map(|node| Instance::from_data(&node.data)?.port).collect();
    /// assert_eq!(ports, [8080]);
    /// # Ok(()) });
    /// ```
    pub fn from_data(data: &[u8]) -> Option<Instance> {
        serde_json::from_slice(data).ok()
    }
}

impl Services {
    /// Creates a handle for the services below `path`. The znode need not exist. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let services = ostler_recipes::Services::new(&client, "/services");
    /// assert!(services.instances("web").await?.is_empty());
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Services {
        Services { client: client.clone(), path: path.to_owned() }
    }

    /// Registers an instance in the background, until the returned [`Presence`] is dropped. Its registration time is
    /// set to now.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Instance, Services};
    ///
    /// let services = Services::new(&client, "/services");
    /// let mut here = services.register(&Instance::new("web", "host-1", "10.0.0.1", 8080));
    /// assert_eq!(here.announced().await?.path(), "/services/web/host-1");
    /// # Ok(()) });
    /// ```
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn register(&self, instance: &Instance) -> Presence {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let instance = Instance {
            registration_time_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
            ..instance.clone()
        };
        let data = serde_json::to_vec(&instance).expect("serialization cannot fail: all keys are strings");
        self.service(&instance.name).join(&instance.id, data)
    }

    /// All instances of a service. Members with other data are left out.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Instance, Services};
    ///
    /// let services = Services::new(&client, "/services");
    /// let mut here = services.register(&Instance::new("web", "host-1", "10.0.0.1", 8080));
    /// here.announced().await?;
    /// assert_eq!(services.instances("web").await?[0].id, "host-1");
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]
    pub async fn instances(&self, name: &str) -> Result<Vec<Instance>, Error> {
        let members = self.service(name).members().await?;
        Ok(members.values().filter_map(|data| Instance::from_data(data)).collect())
    }

    /// Returns the instances of a service as a group, for example to watch them.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let services = ostler_recipes::Services::new(&client, "/services");
    /// let mut web = services.service("web").watch().await?;
    /// web.completed().await?;
    /// println!("{} instances", web.nodes().count());
    /// # Ok(()) });
    /// ```
    pub fn service(&self, name: &str) -> Group {
        Group::new(&self.client, &join(&self.path, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_have_curators_format() {
        let instance = Instance { registration_time_ms: 7, ..Instance::new("web", "a", "10.0.0.1", 80) };
        let text = r#"{"serviceType":"DYNAMIC","name":"web","id":"a","address":"10.0.0.1","port":80,"sslPort":null,"payload":null,"registrationTimeUTC":7}"#;
        assert_eq!(serde_json::to_string(&instance).unwrap(), text);
        assert_eq!(Instance::from_data(text.as_bytes()), Some(instance));
        let other = r#"{"name":"web","id":"b","payload":{"@class":"X","n":1},"serviceType":"PERMANENT","uriSpec":null,"enabled":true}"#;
        let instance = Instance::from_data(other.as_bytes()).unwrap();
        assert_eq!((instance.id.as_str(), &instance.payload["n"]), ("b", &1.into()));
        for data in [&b""[..], b"10.0.0.1:80", b"[1]", &[0xff]] {
            assert_eq!(Instance::from_data(data), None);
        }
    }
}
