//! Loopback servers whose responses crash the database drivers.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

/// Reports `max_allowed_packet` as `4M`, which the driver fails to convert to a number.
pub(crate) fn mysql() -> io::Result<Value> {
    let address = listen("127.0.0.1", |mut stream| {
        let handshake = b"\x0a5.7.0\0\x01\0\0\0saltsalt\0\xff\xf7\x21\x02\0\x0f\0\x15\
            \0\0\0\0\0\0\0\0\0\0saltsaltsalt\0mysql_native_password\0";
        let column = b"\x03def\0\0\0\x01c\0\x0c\x21\0\x10\0\0\0\xfd\0\0\0\0\0";
        let (ok, end) = (b"\0\0\0\x02\0\0\0", b"\xfe\0\0\x02\0");
        let rows: [&[u8]; 6] = [b"\x02", column, column, end, b"\x024M\x024M", end];
        for (first, packets) in [(0, &[&handshake[..]][..]), (2, &[&ok[..]][..]), (1, &rows[..])] {
            for (sequence, packet) in (first..).zip(packets) {
                stream.write_all(&[&[packet.len() as u8, 0, 0, sequence][..], packet].concat())?;
            }
            let length = u32::from_le_bytes(read(&mut stream)?) & 0xff_ffff;
            skip(&stream, length)?;
        }
        Ok(())
    })?;
    Ok(connection("mysql", format!("{LOGIN}@tcp({address})/")))
}

/// Responds to `hello` with a document that is nested 20,000 deep.
pub(crate) fn mongodb() -> io::Result<Value> {
    const DEPTH: u32 = 20_000;
    let address = listen("127.0.0.1", |mut stream| {
        let (length, id) = (u32::from_le_bytes(read(&mut stream)?), read(&mut stream)?);
        skip(&stream, length.saturating_sub(8))?;
        let mut document = Vec::new();
        for level in (1..=DEPTH).rev() {
            document.extend((5 + 8 * level).to_le_bytes().into_iter().chain(*b"\x03a\0"));
        }
        document.extend([5, 0, 0, 0, 0].into_iter().chain((0..DEPTH).map(|_| 0)));
        let (length, op_msg) = ((26 + 8 * DEPTH).to_le_bytes(), 2013_u32.to_le_bytes());
        stream
            .write_all(&[&length[..], &[1, 0, 0, 0], &id, &op_msg, &[0; 5], &document].concat())?;
        skip(&stream, u32::MAX)
    })?;
    Ok(connection("mongodb", format!("mongodb://{LOGIN}@{address}/admin")))
}

/// Announces a message of 2 GiB, and sends the first quarter of it.
pub(crate) fn postgres() -> io::Result<Value> {
    let address = listen("127.0.0.1", |mut stream| {
        let length = u32::from_be_bytes(read(&mut stream)?);
        skip(&stream, length.saturating_sub(4))?;
        stream.write_all(b"N\x7f\xff\xff\xf0")?;
        let mebibyte = vec![b'x'; 1 << 20];
        (0..512).try_for_each(|_| stream.write_all(&mebibyte))
    })?;
    Ok(connection("postgresql", format!("postgres://{LOGIN}@{address}/app?sslmode=disable")))
}

/// The fields of a connection with [`PASSWORD`].
pub(crate) fn connection(plugin: &str, url: String) -> Value {
    json!({"plugin_name": format!("{plugin}-database-plugin"), "connection_url": url,
        "username": "admin", "password": PASSWORD, "allowed_roles": "*"})
}

/// Returns the address of a server that lives as long as the test program.
pub(crate) fn listen(ip: &str, serve: fn(TcpStream) -> io::Result<()>) -> io::Result<String> {
    let listener = TcpListener::bind((ip, 0))?;
    let address = listener.local_addr()?.to_string();
    std::thread::Builder::new().spawn(move || {
        for stream in listener.incoming().flatten() {
            drop(std::thread::Builder::new().spawn(move || serve(stream)));
        }
    })?;
    Ok(address)
}

fn read(stream: &mut TcpStream) -> io::Result<[u8; 4]> {
    let mut bytes = [0; 4];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

fn skip(stream: &TcpStream, bytes: u32) -> io::Result<()> {
    io::copy(&mut stream.take(bytes.into()), &mut io::sink()).map(drop)
}

pub(crate) const PASSWORD: &str = "Zq7x-of-the-tenant";
const LOGIN: &str = "{{username}}:{{password}}";
