//! Reads a secret's value from the terminal.
//!
//! The terminal's own line editing truncates long lines, and would leave the second line of a
//! pasted key for the shell to run. So this reads raw input.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;

use rustix::termios::{
    InputModes, LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

/// Reads standard input, which must be a terminal, without echo. The value ends at a line break
/// that no pasted text follows, and does not include it.
pub fn read_hidden(prompt: &str) -> io::Result<String> {
    let terminal = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let before = tcgetattr(&terminal)?;
    let typed = read_raw(&terminal, before.clone(), prompt);
    tcsetattr(&terminal, OptionalActions::Flush, &before)?;
    writeln!(io::stderr())?;
    let text = String::from_utf8(typed?).map_err(|_| io::Error::other("it is not UTF-8 text"))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    Ok(text.strip_suffix('\n').unwrap_or(&text).to_owned())
}

fn read_raw(mut terminal: &File, mut modes: Termios, prompt: &str) -> io::Result<Vec<u8>> {
    modes.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
    modes.input_modes.remove(InputModes::ICRNL);
    modes.special_codes[SpecialCodeIndex::VTIME] = PASTE_PAUSE_DECISECONDS;
    tcsetattr(terminal, OptionalActions::Flush, &modes)?;
    write!(io::stderr(), "{prompt}")?;
    let (mut value, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let is_complete = matches!(value.last(), Some(b'\r' | b'\n'));
        modes.special_codes[SpecialCodeIndex::VMIN] = u8::from(!is_complete);
        tcsetattr(terminal, OptionalActions::Now, &modes)?;
        let length = match terminal.read(&mut buffer)? {
            0 if is_complete => return Ok(value),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => length,
        };
        for &byte in &buffer[..length] {
            match byte {
                CTRL_C => return Err(io::ErrorKind::Interrupted.into()),
                CTRL_D => return Ok(value),
                CTRL_U => value.clear(),
                // A character ends with any number of UTF-8 continuation bytes.
                BACKSPACE | DELETE => while value.pop().is_some_and(|last| last & 0xc0 == 0x80) {},
                _ => value.push(byte),
            }
        }
    }
}

const PASTE_PAUSE_DECISECONDS: u8 = 2;
const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;
const BACKSPACE: u8 = 8;
const CTRL_U: u8 = 21;
const DELETE: u8 = 127;
