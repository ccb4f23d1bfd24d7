//! Every fault at every request, for each service.

mod server;

use std::sync::Arc;

use conclave_backup::BackupStore;
use conclave_backup::internal::checksum;
use conclave_buckets::internal::{ATTEMPTS_MAX, Services, Store, guarded};
use conclave_cloud::Cloud;
use conclave_config::{Destination, NodeConfig, Overrides};
use conclave_fakes::Fake;
use conclave_network::{AddressRule, Outbound};
use conclave_ports::Ports;
use serde_json::json;

use server::{Fault, Server, State, page};

const S3: &str = r#"storage_type = "aws-s3" aws_s3_bucket = "b""#;
const GOOGLE: &str = r#"storage_type = "google-gcs" google_gcs_bucket = "b""#;
const AZURE: &str =
    r#"storage_type = "azure-blob" azure_account_name = "a" azure_container_name = "b""#;
const PREFIX: &str = "site/ü +%/";
const MULTIPART: &[u8] = b"three parts";

struct Fixture {
    server: Arc<Server>,
    /// Issues tokens that name the path they were requested from.
    tokens: Fake<()>,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let tokens = Fake::start((), |(), request| {
            let token = format!("token-from/{}", request.path.split('?').next().unwrap());
            (200, json!({"access_token": token, "expires_in": 3600}))
        });
        Self { server: Server::start(), tokens, directory: tempfile::tempdir().unwrap() }
    }

    fn open(&self, keys: &str) -> anyhow::Result<Store> {
        let path = self.directory.path().join("node.hcl");
        let text = format!(
            r#"listener "tcp" {{ address = "127.0.0.1:8200" tls_disable = true }}
            storage "raft" {{ path = "data" node_id = "n" }}
            backup "a" {{ interval = "1h" path_prefix = "{PREFIX}" {keys} }}"#
        );
        std::fs::write(&path, text)?;
        let config = NodeConfig::load(&[path], &Overrides::default())?;
        let network =
            |ports: &Ports| Arc::new(Outbound::new(ports.clone(), AddressRule::default()));
        let real = conclave_system::ports();
        let cloud = Cloud::new(network(&real), real.clone()).with_environment([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AZURE_AUTHORITY_HOST", &self.tokens.url),
            ("AZURE_CLIENT_SECRET", "secret"),
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", &self.tokens.url),
            ("AZURE_TENANT_ID", "tenant"),
            ("GCE_METADATA_HOST", self.tokens.url.trim_start_matches("http://")),
        ]);
        let ports = Ports { clock: self.server.clone(), ..real };
        let services = Services { cloud, network: network(&ports), ports };
        match &config.backups[0].destination {
            Destination::S3(location) => services.s3(location),
            Destination::Bucket(bucket) => services.bucket(bucket),
            other => panic!("not a bucket: {other:?}"),
        }
    }

    fn connect(&self, keys: &str, endpoint_key: &str) -> Box<dyn BackupStore> {
        let mut store =
            self.open(&format!("{keys} {endpoint_key} = {:?}", self.server.url)).unwrap();
        store.part_bytes_min = 4;
        guarded(Ok(store))
    }

    fn stores(&self) -> [Box<dyn BackupStore>; 3] {
        [(S3, "aws_s3_endpoint"), (AZURE, "azure_endpoint"), (GOOGLE, "google_endpoint")]
            .map(|(keys, endpoint_key)| self.connect(keys, endpoint_key))
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.server.state.lock().unwrap()
    }

    fn reset(&self, fault: Option<(std::ops::Range<usize>, Fault)>) {
        *self.state() = State::default();
        self.state().fault = fault;
    }

    /// Stores, lists, reads and deletes a backup, and returns the requests.
    async fn cycle(&self, store: &dyn BackupStore, data: &[u8]) -> anyhow::Result<Vec<String>> {
        let file = self.directory.path().join("backup");
        std::fs::write(&file, data)?;
        store.put("a.snap", &file).await?;
        let sizes = store.list("a").await?;
        anyhow::ensure!(sizes.get("a.snap") == Some(&(data.len() as u64)), "it is not listed");
        assert_eq!(self.state().objects[&format!("{PREFIX}a.snap")], data);
        let sha256 = store.read_checksum("a.snap", data.len() as u64).await?;
        anyhow::ensure!(sha256 == checksum(&file)?, "it differs");
        store.delete("a.snap").await?;
        assert!(self.state().objects.is_empty());
        Ok(self.state().requests.clone())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transient_fault_repeats_only_its_own_request() {
    let fixture = Fixture::new();
    let faults = [
        Fault::LoseRequest,
        Fault::LoseResponse,
        Fault::Error(400, "RequestTimeout"),
        Fault::Error(500, "InternalError"),
        Fault::Error(200, "InternalError"),
        Fault::Error(503, "SlowDown"),
        Fault::Slow,
        Fault::Silent,
    ];
    for store in fixture.stores() {
        for data in [b"one", MULTIPART] {
            fixture.reset(None);
            let plain = fixture.cycle(&*store, data).await.unwrap();
            for (at, fault) in (0..plain.len()).flat_map(|at| faults.map(|fault| (at, fault))) {
                fixture.reset(Some((at..at + 2, fault)));
                let case = format!("{fault:?} at {at} of {plain:?}");
                let mut requests = fixture.cycle(&*store, data).await.expect(&case);
                if !matches!(fault, Fault::Slow) {
                    requests.dedup();
                }
                // A lost completion adds an abort, which finds nothing.
                let aborts = usize::from(matches!(fault, Fault::LoseResponse));
                assert!(requests.len() <= plain.len() + aborts, "{case}: {requests:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lasting_fault_ends_with_a_short_error_without_credentials() {
    let fixture = Fixture::new();
    for store in fixture.stores() {
        for (fault, attempts_max, cause) in [
            (Fault::Error(400, "InvalidArgument"), 1, "400 InvalidArgument"),
            (Fault::Error(200, "InternalError"), ATTEMPTS_MAX, "InternalError"),
            (Fault::LoseRequest, ATTEMPTS_MAX, "connection to 127.0.0.1 failed"),
            (Fault::Silent, ATTEMPTS_MAX, "no progress for 120 s"),
            (Fault::Trickle, 1, "connection to 127.0.0.1 failed"),
            (Fault::Body(|_| " ".repeat(5 << 20)), ATTEMPTS_MAX, "larger than 4 MiB"),
        ] {
            fixture.reset(Some((0..usize::MAX, fault)));
            let error = format!("{:#}", fixture.cycle(&*store, MULTIPART).await.unwrap_err());
            let state = fixture.state();
            let secret = state.authorization.rsplit([' ', '=']).next().unwrap();
            assert!(error.contains(cause) && !error.contains(secret), "{fault:?}: {error}");
            assert!(error.len() < 500 && state.requests.len() <= attempts_max, "{fault:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nonsense_is_never_a_success() {
    let fixture = Fixture::new();
    let bodies: [fn(usize) -> String; 4] = [
        |_| String::new(),
        |_| "<html>Sign in</html>".into(),
        |_| "<Contents><Blobs>".repeat(3000),
        |_| page("a//../\u{1}", usize::MAX, ""),
    ];
    for store in fixture.stores() {
        for (at, body) in (0..5).flat_map(|at| bodies.map(|body| (at, body))) {
            fixture.reset(Some((at..usize::MAX, Fault::Body(body))));
            assert!(fixture.cycle(&*store, MULTIPART).await.is_err());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_listing_is_cut_off() {
    let fixture = Fixture::new();
    let store = fixture.connect(GOOGLE, "google_endpoint");
    for (fault, cause) in [
        (Fault::Body(|number| page("a", 1, &number.to_string())), "1000 pages"),
        (Fault::Body(|_| page(&(PREFIX.to_owned() + &"a".repeat(1 << 20)), 1, "n")), "32 MiB"),
    ] {
        fixture.reset(Some((0..usize::MAX, fault)));
        let error = store.list("a").await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_upload_is_aborted() {
    let fixture = Fixture::new();
    fixture.reset(Some((2..3, Fault::Error(403, "AccessDenied"))));
    let store = fixture.connect(S3, "aws_s3_endpoint");
    let error = fixture.cycle(&*store, MULTIPART).await.unwrap_err();
    assert!(error.to_string().contains("403 AccessDenied"), "{error}");
    assert!(fixture.state().requests[3].starts_with("DELETE"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_azure_auth_mode_uses_its_own_credentials() {
    let fixture = Fixture::new();
    for (keys, expected) in [
        ("", "Bearer token-from/tenant/oauth2"),
        (r#"azure_auth_mode = "managed""#, "Bearer token-from/metadata/identity"),
        (r#"azure_account_key = "a2V5""#, "SharedKey a:"),
    ] {
        fixture.connect(&format!("{AZURE} {keys}"), "azure_endpoint").list("").await.unwrap();
        let sent = fixture.state().authorization.clone();
        assert!(sent.starts_with(expected), "{sent}");
    }
}

/// Opening a store sends no request.
#[tokio::test]
async fn settings_select_the_url_or_name_their_fault() {
    let fixture = Fixture::new();
    for (service, keys, expected) in [
        (S3, r#"aws_s3_region = "eu-west-1""#, "https://s3.eu-west-1.amazonaws.com/b"),
        (S3, r#"aws_s3_endpoint = "s.test/" aws_s3_force_path_style = false"#, "https://b.s.test"),
        (AZURE, "", "https://a.blob.core.windows.net/b"),
        (AZURE, r#"azure_blob_environment = "AzureChinaCloud""#, "core.chinacloudapi.cn/b"),
        (AZURE, r#"azure_blob_environment = "AzureUSGovernment""#, "core.usgovcloudapi.net/b"),
        (GOOGLE, "", "https://storage.googleapis.com/b"),
        (S3, r#"aws_s3_endpoint = "ftp://s.test""#, "aws_s3_endpoint must be"),
        (AZURE, r#"azure_endpoint = "https://s.test?sig=hidden""#, "azure_endpoint must be"),
        (AZURE, r#"azure_account_key = "hidden!""#, "azure_account_key is not base64"),
        (AZURE, r#"azure_auth_mode = "shared""#, "AZURE_STORAGE_KEY"),
        (AZURE, r#"azure_auth_mode = "managed" azure_account_key = "hidden""#, "azure_account_key"),
        (GOOGLE, r#"google_service_account_key = "{hidden""#, "google_service_account_key"),
    ] {
        let opened = fixture.open(&format!("{service} {keys}"));
        let found = opened.map_or_else(|error| format!("{error:#}"), |store| store.connection.url);
        assert!(found.contains(expected) && !found.contains("hidden"), "{keys}: {found}");
    }
}

/// Opening a store sends no request.
#[tokio::test]
async fn a_bucket_at_a_loopback_address_is_on_the_machine() {
    let fixture = Fixture::new();
    for (endpoint, expected) in [
        ("", true),
        ("http://192.0.2.1:9000", true),
        ("http://127.0.0.2:9000", false),
        ("http://[::1]:9000", false),
        ("http://minio.LocalHost.:9000", false),
    ] {
        let store = guarded(fixture.open(&format!("{S3} aws_s3_endpoint = {endpoint:?}")));
        assert_eq!(store.is_off_machine(), expected, "{endpoint}");
    }
}
