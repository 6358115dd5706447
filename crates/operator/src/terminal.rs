//! The size of the terminal, and single keys from it.

use std::io;
use std::time::Duration;

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

/// How long [`Keys::wants_end`] waits for a key. Terminals count this time in tenths of a second.
const WAIT_TENTHS: u8 = 2;
pub(crate) const KEY_WAIT: Duration = Duration::from_millis(100 * WAIT_TENTHS as u64);
const CTRL_C: u8 = 3;

/// The columns and lines of the terminal. One that reports none has the classic size.
pub(crate) fn size() -> (usize, usize) {
    let size = tcgetwinsize(io::stdout()).ok();
    let size = size.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()))
}

/// Passes on each key at once and without an echo, until it is dropped.
pub(crate) struct Keys(Termios);

impl Keys {
    /// `None` if the standard input is no terminal.
    pub(crate) fn open() -> Option<Self> {
        let usual = tcgetattr(io::stdin()).ok()?;
        let mut single = usual.clone();
        single.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        single.special_codes[SpecialCodeIndex::VMIN] = 0;
        single.special_codes[SpecialCodeIndex::VTIME] = WAIT_TENTHS;
        // Ctrl-C becomes a key, because its signal would leave the terminal without an echo.
        single.special_codes[SpecialCodeIndex::VINTR] = 0;
        tcsetattr(io::stdin(), OptionalActions::Now, &single).ok()?;
        Some(Self(usual))
    }

    /// Waits for [`KEY_WAIT`] at most. Returns true for `q` and Ctrl-C, and if the terminal is gone.
    pub(crate) fn wants_end(&self) -> bool {
        let mut keys = [0; 64];
        let length = rustix::io::read(io::stdin(), &mut keys).unwrap_or(0);
        keys[..length]
            .iter()
            .any(|key| matches!(*key, b'q' | b'Q' | CTRL_C))
            || tcgetattr(io::stdin()).is_err()
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        let _is_gone = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
