//! `init_token_file`: only a caller that knows this file's contents may claim an uninitialized node.
//!
//! A missing file is created, so that a package or a chart needs no secret of its own: the right
//! to read the node's files is the credential.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use anyhow::{Context, ensure};
use conclave_core::{Error, ErrorCode, Token};
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::Initializer;
use crate::phase::Phase;
use crate::system::text::decode;

impl Initializer {
    /// Creates or validates the token file of a node that belongs to no cluster.
    pub(crate) fn prepare_token(&self) -> anyhow::Result<()> {
        let path = self.base.config.init_rules.token_file.as_deref();
        if let Some(path) = path.filter(|_| self.replica.is_new()) {
            self.load_token(path)?;
            tracing::info!(path = %path.display(), "initializing this node needs its init token");
        }
        Ok(())
    }

    /// Checks the token of `sys/init` or of a join request. A member needs none, because those
    /// requests do not change it.
    pub(crate) fn check_token(&self, given: Option<&Token>) -> Result<(), Error> {
        let Some(path) = &self.base.config.init_rules.token_file else { return Ok(()) };
        match self.base.phase() {
            Phase::Unsealed(..) => return Ok(()),
            Phase::Sealed(running) if !running.is_half_initialized() => return Ok(()),
            _ => {}
        }
        let token = self.load_token(path).map_err(|error| Error::internal(format!("{error:#}")))?;
        // Digests have equal lengths, so the time does not reveal the token's.
        let [expected, given] = [token.as_str(), given.map_or("", Token::expose)]
            .map(|text| digest(&SHA256, text.as_bytes()));
        match bool::from(expected.as_ref().ct_eq(given.as_ref())) {
            true => Ok(()),
            false => Err(Error::new(ErrorCode::PermissionDenied, DENIED)),
        }
    }

    fn load_token(&self, path: &Path) -> anyhow::Result<Zeroizing<String>> {
        if let Some(token) = read_token(path)? {
            return Ok(token);
        }
        let token = Zeroizing::new(hex::encode(self.base.ports.random::<32>()));
        create_once(path, &token)
            .with_context(|| format!("cannot create `init_token_file` {}", path.display()))?;
        read_token(path)?.context("`init_token_file` is a link to a missing file")
    }
}

/// Atomically creates a file with mode 0600, unless it exists. Nodes can share the file, and must
/// not replace a token that an operator has read.
fn create_once(path: &Path, token: &str) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(std::path::absolute(path)?.with_file_name(""))?;
    file.write_all(token.as_bytes())?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Err(failure) if failure.error.kind() != io::ErrorKind::AlreadyExists => Err(failure.error),
        _ => Ok(()),
    }
}

/// The token in a file, without the white space around it; `None` if the file does not exist.
pub(crate) fn read_token(path: &Path) -> anyhow::Result<Option<Zeroizing<String>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX + 1));
    let read = |file: File| file.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes);
    match File::open(path).and_then(read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => {
            read.with_context(|| format!("cannot read `init_token_file` {}", path.display()))?
        }
    };
    let text = Zeroizing::new(decode(&bytes));
    let token = text.trim();
    ensure!(
        (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len())
            && token.bytes().all(|byte| byte.is_ascii_graphic()),
        "`init_token_file` {} must hold {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} ASCII characters \
         without spaces; delete it to have the node create a token",
        path.display()
    );
    Ok(Some(Zeroizing::new(token.to_owned())))
}

const DENIED: &str = "permission denied: this request needs the token in the node's \
    `init_token_file`; pass that file with -init-token-file, or send its contents as the token";
const TOKEN_BYTES_MIN: usize = 16;
const TOKEN_BYTES_MAX: usize = 256;
const FILE_BYTES_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef+/=";

    fn read(bytes: &[u8]) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        Ok(read_token(file.path())?.unwrap().as_str().to_owned())
    }

    #[test]
    fn a_file_may_have_a_line_ending_and_a_byte_order_mark() {
        let marked = format!("\u{feff}{TOKEN}\r\n");
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        for file in [TOKEN.into(), format!(" {TOKEN}\n\n").into(), marked.into(), utf16] {
            assert_eq!(read(&file).unwrap(), TOKEN);
        }
    }

    #[test]
    fn a_second_creation_keeps_the_first_token() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        for token in [TOKEN, "another-token-of-a-node"] {
            create_once(&path, token).unwrap();
            assert_eq!(*read_token(&path).unwrap().unwrap(), TOKEN);
        }
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[test]
    fn a_weak_or_unsendable_token_is_refused_without_being_shown() {
        let (two_lines, long) = (format!("{TOKEN}\n{TOKEN}"), TOKEN.repeat(1000));
        for file in ["", "\n", "0123", "0123456789abcdef\u{e9}", &two_lines, &long] {
            let error = read(file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains("16 to 256") && !error.contains("0123"), "{error}");
        }
    }
}
