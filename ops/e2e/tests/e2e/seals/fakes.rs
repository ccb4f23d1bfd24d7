//! A loopback fake of Azure Key Vault, Google Cloud KMS and their token endpoints.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use conclave_fakes::Signer;
use serde_json::{Value, json};

use crate::seals::server::Server;

pub(crate) const CLIENT_SECRET: &str = "canary-client-secret-0123456789";
const GCP_KEY: &str = "projects/shop/locations/global/keyRings/ring/cryptoKeys/unseal";

pub(crate) struct Clouds {
    pub(crate) azure: String,
    pub(crate) gcp: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The current version of both keys.
    pub(crate) version: u32,
    /// Earlier versions are destroyed.
    pub(crate) oldest_version: u32,
    /// Connections for Google Cloud are closed without a response.
    pub(crate) gcp_is_down: bool,
    /// How many more requests get a 429.
    pub(crate) throttled: u32,
    /// The version and plaintext of each ciphertext.
    stored: BTreeMap<String, (u32, Value)>,
}

impl Clouds {
    /// Starts the fake, and points the credentials of `server` at it.
    pub(crate) fn start(server: &mut Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let accept =
            move || listener.incoming().flatten().for_each(|stream| drop(serve(&stream, &shared)));
        std::thread::Builder::new().spawn(accept).unwrap();

        let account = json!({
            "type": "service_account", "project_id": "shop", "client_email": "seal@shop.example",
            "private_key_id": "1", "private_key": Signer::default().private_pem(),
            "token_uri": format!("{url}/token"),
        });
        let file = server.directory().join("account.json");
        std::fs::write(&file, account.to_string()).unwrap();
        server.environment.push(("AZURE_AUTHORITY_HOST", url.clone()));
        let azure = format!(
            r#"seal "azurekeyvault" {{
                endpoint = "{url}" key_name = "unseal" tenant_id = "tenant" client_id = "app" client_secret = "{CLIENT_SECRET}"
            }} "#
        );
        let gcp = format!(
            r#"seal "gcpckms" {{
                endpoint = "{url}" credentials = {file:?} project = "shop" key_ring = "ring" crypto_key = "unseal"
            }} "#
        );
        Self { azure, gcp, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let after = |prefix| head.iter().find_map(|line| line.strip_prefix(prefix)).unwrap_or_default();
    let mut body = String::new();
    reader.take(after("content-length: ").parse().unwrap_or(0)).read_to_string(&mut body)?;
    let (path, token) =
        (after("POST ").trim_end_matches(" HTTP/1.1"), after("authorization: Bearer "));
    let Some((status, body)) = state.lock().unwrap().respond(path, token, &body) else {
        return Ok(());
    };
    let body = body.to_string();
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

impl State {
    fn respond(&mut self, path: &str, token: &str, body: &str) -> Option<(u16, Value)> {
        let grant = |token| {
            (200, json!({"access_token": token, "token_type": "Bearer", "expires_in": 3599}))
        };
        let is_azure_client =
            body.contains(CLIENT_SECRET) && body.contains("vault.azure.net%2F.default");
        let fields = serde_json::from_str(body).unwrap_or_default();
        Some(match (path, token) {
            ("/tenant/oauth2/v2.0/token", _) if is_azure_client => grant("azure"),
            ("/token", _) if body.contains("assertion=") => grant("gcp"),
            _ if self.throttled > 0 => {
                self.throttled -= 1;
                (429, json!({"error": {"code": "Throttled"}}))
            }
            (_, "gcp") if self.gcp_is_down => return None,
            (_, "gcp") => self.gcp(path, &fields).map_or(
                (400, json!({"error": {"code": 400, "status": "INVALID_ARGUMENT"}})),
                |body| (200, body),
            ),
            (_, "azure") => self
                .azure(path, &fields)
                .map_or((400, json!({"error": {"code": "BadParameter"}})), |body| (200, body)),
            _ => (401, json!({"error": "invalid_client"})),
        })
    }

    fn azure(&mut self, path: &str, fields: &Value) -> Option<Value> {
        let operation = path.strip_prefix("/keys/unseal/")?.strip_suffix("?api-version=7.4")?;
        if fields["alg"] != "RSA-OAEP-256" || fields["value"].as_str()?.contains(['+', '/', '=']) {
            return None;
        }
        if operation == "wrapkey" {
            let kid = format!("https://vault.example/keys/unseal/{:032x}", self.version);
            return Some(json!({"kid": kid, "value": self.encrypt("-_-_", &fields["value"])}));
        }
        let (version, value) = self.decrypt(&fields["value"])?;
        (operation == format!("{version:032x}/unwrapkey")).then(|| json!({"value": value}))
    }

    fn gcp(&mut self, path: &str, fields: &Value) -> Option<Value> {
        let name = format!("{GCP_KEY}/cryptoKeyVersions/{}", self.version + 1);
        match path.strip_prefix("/v1/")?.strip_prefix(GCP_KEY)? {
            ":encrypt" => Some(
                json!({"name": name, "ciphertext": self.encrypt("+/+/", &fields["plaintext"])}),
            ),
            ":decrypt" => Some(json!({"plaintext": self.decrypt(&fields["ciphertext"])?.1})),
            _ => None,
        }
    }

    /// The ciphertext is a counter after characters of the service's base64 alphabet.
    fn encrypt(&mut self, alphabet: &str, plaintext: &Value) -> String {
        let ciphertext = format!("{alphabet}{:0680}", self.stored.len());
        self.stored.insert(ciphertext.clone(), (self.version, plaintext.clone()));
        ciphertext
    }

    fn decrypt(&self, ciphertext: &Value) -> Option<&(u32, Value)> {
        self.stored.get(ciphertext.as_str()?).filter(|(version, _)| *version >= self.oldest_version)
    }
}
