//! The records of a TLS connection after its handshake (RFC 8446, 5; RFC 5246, 6.2), without IO. rustls has made the
//! handshake, and derives all keys. Its own record layer copies each byte several times, which this one avoids.

use aws_lc_rs::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::kernel::KernelConnection;
use rustls::{
    AlertDescription, ConnectionTrafficSecrets, Error, ExtractedSecrets, InvalidMessage, PeerMisbehaved, Side,
    SupportedCipherSuite,
};

/// The lengths of a record's header and tag, and of the nonce that AES-GCM has in the records of TLS 1.2.
pub(super) const HEADER: usize = 5;
const TAG: usize = 16;
const EXPLICIT_NONCE: usize = 8;
/// The maximum length of a record's content, and of a whole record without its header.
const CONTENT_MAX: usize = 16 << 10;
const PAYLOAD_MAX: usize = CONTENT_MAX + 256;

/// The types of content.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const DATA: u8 = 23;

/// The handshake messages that can follow the handshake of TLS 1.3, and their maximum length.
const NEW_SESSION_TICKET: u8 = 4;
const KEY_UPDATE: u8 = 24;
const MESSAGE_MAX: usize = 64 << 10;

const WARNING: u8 = 1;
const FATAL: u8 = 2;
const CLOSE_NOTIFY: u8 = 0;
const USER_CANCELED: u8 = 90;

/// The number of consecutive records without data that a peer may send.
const USELESS_MAX: u32 = 32;

/// The sequence number of the next record in one direction, and the secrets.
type Secrets = (u64, ConnectionTrafficSecrets);

/// Derives the next keys of a connection with TLS 1.3.
trait KeySchedule {
    fn next_sending(&mut self) -> Result<Secrets, Error>;
    fn next_receiving(&mut self) -> Result<Secrets, Error>;
}

impl<Data> KeySchedule for KernelConnection<Data> {
    fn next_sending(&mut self) -> Result<Secrets, Error> {
        self.update_tx_secret()
    }

    fn next_receiving(&mut self) -> Result<Secrets, Error> {
        self.update_rx_secret()
    }
}

/// The key of one direction.
struct Key {
    aead: LessSafeKey,
    iv: [u8; NONCE_LEN],
    sequence: u64,
}

impl Key {
    fn new((sequence, secrets): Secrets) -> Result<Self, Error> {
        let unsupported = || Error::General("the cipher suite is not supported".to_owned());
        let (algorithm, key, iv) = match &secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&aead::AES_128_GCM, key, iv),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&aead::AES_256_GCM, key, iv),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&aead::CHACHA20_POLY1305, key, iv),
            _ => return Err(unsupported()),
        };
        let aead = LessSafeKey::new(UnboundKey::new(algorithm, key.as_ref()).map_err(|_| unsupported())?);
        Ok(Self { aead, iv: iv.as_ref().try_into().map_err(|_| unsupported())?, sequence })
    }

    /// The sequence number and the nonce of the next record. No number is used twice.
    fn next(&mut self) -> Result<([u8; 8], [u8; NONCE_LEN]), Error> {
        let sequence = self.sequence.to_be_bytes();
        let mut nonce = self.iv;
        self.sequence = self.sequence.checked_add(1).ok_or(Error::EncryptError)?;
        nonce[NONCE_LEN - 8..].iter_mut().zip(sequence).for_each(|(byte, other)| *byte ^= other);
        Ok((sequence, nonce))
    }
}

pub(super) struct Records {
    side: Side,
    /// `None`: the connection has TLS 1.2, whose keys never change.
    schedule: Option<Box<dyn KeySchedule>>,
    /// The length of the part of the nonce that each record carries.
    explicit: usize,
    sending: Key,
    receiving: Key,
    /// The number of bytes that the current key has encrypted, and that one key may safely encrypt.
    encrypted: u64,
    pub(super) encrypted_max: u64,
    /// The peer has asked for a new key.
    owes_update: bool,
    /// The beginning of a handshake message.
    message: Vec<u8>,
    useless: u32,
    /// Why no further records are read: the peer has closed the connection, or has sent something invalid.
    pub(super) end: Option<Result<(), Error>>,
}

/// The length of the record with which `input` begins; `None`: its header is incomplete.
pub(super) fn record_length(input: &[u8]) -> Option<usize> {
    input.first_chunk::<HEADER>().map(|[.., high, low]| HEADER + usize::from(u16::from_be_bytes([*high, *low])))
}

/// The header of a record. Both versions of TLS write the number of TLS 1.2 into it.
const fn header(kind: u8, length: usize) -> [u8; HEADER] {
    [kind, 3, 3, (length >> 8) as u8, length as u8]
}

/// What TLS 1.2 authenticates beside the content of a record.
fn associated(sequence: [u8; 8], kind: u8, length: usize) -> [u8; 8 + HEADER] {
    let mut data = [0; 8 + HEADER];
    data[..8].copy_from_slice(&sequence);
    data[8..].copy_from_slice(&header(kind, length));
    data
}

impl Records {
    /// Takes over the keys of a finished handshake. Only TLS 1.3 keeps the key schedule, for key updates.
    pub(super) fn new<Data: 'static>(
        side: Side,
        (secrets, schedule): (ExtractedSecrets, KernelConnection<Data>),
    ) -> Result<Self, Error> {
        // Only AES-GCM in TLS 1.2 sends a part of the nonce in each record. `explicit` is the length of that part.
        let is_gcm = !matches!(secrets.tx.1, ConnectionTrafficSecrets::Chacha20Poly1305 { .. });
        let (records_max, explicit, schedule) = match schedule.negotiated_cipher_suite() {
            SupportedCipherSuite::Tls13(suite) => {
                (suite.common.confidentiality_limit, 0, Some(Box::new(schedule) as _))
            }
            SupportedCipherSuite::Tls12(suite) => {
                (suite.common.confidentiality_limit, if is_gcm { EXPLICIT_NONCE } else { 0 }, None)
            }
        };

        Ok(Self {
            side,
            schedule,
            explicit,
            sending: Key::new(secrets.tx)?,
            receiving: Key::new(secrets.rx)?,
            encrypted: 0,
            encrypted_max: records_max.saturating_mul(CONTENT_MAX as u64),
            owes_update: false,
            message: Vec::new(),
            useless: 0,
            end: None,
        })
    }

    /// The maximum length of the records for this number of bytes.
    pub(super) const fn sealed_length(bytes: usize) -> usize {
        bytes + (bytes / CONTENT_MAX + 2) * (HEADER + EXPLICIT_NONCE + TAG)
    }

    pub(super) const fn memory(&self) -> usize {
        self.message.capacity()
    }

    /// Whether a key that cannot be replaced has encrypted half of what is safe.
    pub(super) const fn is_near_key_limit(&self) -> bool {
        self.schedule.is_none() && self.encrypted >= self.encrypted_max / 2
    }

    /// Appends the records for `data` to `output`.
    pub(super) fn seal(&mut self, data: &[u8], output: &mut Vec<u8>) -> Result<(), Error> {
        data.chunks(CONTENT_MAX).try_for_each(|content| {
            if self.owes_update || self.encrypted >= self.encrypted_max {
                self.update_key(output)?;
            }
            self.seal_record(DATA, content, output)
        })
    }

    /// Appends the record that ends the data of this side. It tells the peer if that has sent something invalid.
    pub(super) fn close(&mut self, output: &mut Vec<u8>) -> Result<(), Error> {
        let alert = match &self.end {
            None | Some(Ok(())) => [WARNING, CLOSE_NOTIFY],
            Some(Err(Error::AlertReceived(_))) => return Ok(()),
            Some(Err(Error::DecryptError)) => [FATAL, AlertDescription::BadRecordMac.into()],
            Some(Err(Error::PeerSentOversizedRecord)) => [FATAL, AlertDescription::RecordOverflow.into()],
            Some(Err(_)) => [FATAL, AlertDescription::UnexpectedMessage.into()],
        };
        self.seal_record(ALERT, &alert, output)
    }

    fn update_key(&mut self, output: &mut Vec<u8>) -> Result<(), Error> {
        let worn = || Error::General("the key of TLS 1.2 has encrypted as much as is safe".to_owned());
        let next = Key::new(self.schedule.as_mut().ok_or_else(worn)?.next_sending()?)?;
        self.seal_record(HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 0], output)?;
        self.sending = next;
        self.encrypted = 0;
        self.owes_update = false;
        Ok(())
    }

    /// Encrypts `content` and appends it to `output` as one record of the content type `kind`.
    pub(super) fn seal_record(&mut self, kind: u8, content: &[u8], output: &mut Vec<u8>) -> Result<(), Error> {
        let (sequence, nonce) = self.sending.next()?;
        let is_tls13 = self.schedule.is_some();
        // TLS 1.3 encrypts the type together with the content.
        let (outer, inner): (u8, &[u8]) = if is_tls13 { (DATA, &[kind]) } else { (kind, &[]) };

        let begin = output.len();
        let header = header(outer, self.explicit + content.len() + inner.len() + TAG);
        output.extend_from_slice(&header);
        output.extend_from_slice(&nonce[NONCE_LEN - self.explicit..]);
        let payload_start = output.len();
        output.resize(payload_start + content.len() + inner.len() + TAG, 0);
        let (ciphertext, type_and_tag) = output[payload_start..].split_at_mut(content.len());

        let tls12_aad = associated(sequence, kind, content.len());
        let aad = Aad::from(if is_tls13 { &header[..] } else { &tls12_aad[..] });
        let nonce = Nonce::assume_unique_for_key(nonce);
        if self.sending.aead.seal_out_of_place_scatter(nonce, aad, content, ciphertext, inner, type_and_tag).is_err() {
            output.truncate(begin);
            return Err(Error::EncryptError);
        }

        // Each record also uses a block for its tag, and up to one more for its last bytes.
        self.encrypted = self.encrypted.saturating_add((content.len() + 2 * TAG) as u64);
        Ok(())
    }

    /// Decrypts the whole records of `buffer`, and moves their data to its beginning. Returns the length of that data,
    /// and of those records. After an invalid record, [`Self::end`] has the error.
    pub(super) fn open(&mut self, buffer: &mut [u8]) -> (usize, usize) {
        let mut data = 0;
        let mut taken = 0;
        while self.end.is_none() {
            let Some(length) = record_length(&buffer[taken..]) else { break };
            let opened = match buffer.get_mut(data..taken + length) {
                _ if length > HEADER + PAYLOAD_MAX => Err(Error::PeerSentOversizedRecord),
                Some(space) => self.open_record(space, taken - data),
                None => break,
            };
            match opened.and_then(|(kind, content)| self.take(kind, content)) {
                Ok(bytes) => (data, taken) = (data + bytes, taken + length),
                Err(error) => self.end = Some(Err(error)),
            }
        }
        (data, taken)
    }

    /// Decrypts the record in `space[begin..]`, and moves the plaintext to the start of `space`. Returns the content
    /// type and the content.
    fn open_record<'a>(&mut self, space: &'a mut [u8], begin: usize) -> Result<(u8, &'a [u8]), Error> {
        let (header, payload) = space[begin..].split_first_chunk::<HEADER>().ok_or(Error::DecryptError)?;
        let header = *header;
        let outer = header[0];
        let length = payload.len().checked_sub(self.explicit + TAG).ok_or(Error::DecryptError)?;
        // Records of both TLS 1.2 and TLS 1.3 carry the version 3.3.
        if header[1..3] != [3, 3] {
            return Err(InvalidMessage::UnknownProtocolVersion.into());
        }

        // "Newest" is TLS 1.3, whose plaintext has one more byte for the content type, and "older" is TLS 1.2.
        let is_newest = self.schedule.is_some();
        if length > CONTENT_MAX + usize::from(is_newest) {
            return Err(Error::PeerSentOversizedRecord);
        }
        let (sequence, mut nonce) = self.receiving.next()?;
        nonce[NONCE_LEN - self.explicit..].copy_from_slice(&payload[..self.explicit]);
        let older = associated(sequence, outer, length);
        let aad = Aad::from(if is_newest { &header[..] } else { &older[..] });
        let nonce = Nonce::assume_unique_for_key(nonce);
        let text = begin + HEADER + self.explicit..;
        let plain = self.receiving.aead.open_within(nonce, aad, space, text).map_err(|_| Error::DecryptError)?;
        if !is_newest {
            return Ok((outer, plain));
        }

        // The type is the last byte before the padding.
        match plain.iter().rposition(|byte| *byte != 0) {
            Some(end) if outer == DATA => Ok((plain[end], &plain[..end])),
            _ => Err(PeerMisbehaved::IllegalTlsInnerPlaintext.into()),
        }
    }

    /// Handles the content of a record, and returns its length if it is data.
    fn take(&mut self, kind: u8, content: &[u8]) -> Result<usize, Error> {
        if kind != HANDSHAKE && !self.message.is_empty() {
            return Err(PeerMisbehaved::MessageInterleavedWithHandshakeMessage.into());
        }
        match (kind, content) {
            (DATA, [_, ..]) => {
                self.useless = 0;
                return Ok(content.len());
            }
            (DATA, []) | (ALERT, [WARNING, USER_CANCELED]) => {}
            (ALERT, [_, CLOSE_NOTIFY]) => self.end = Some(Ok(())),
            (ALERT, [_, description]) => return Err(Error::AlertReceived((*description).into())),
            // In TLS 1.2, such a message would begin a renegotiation.
            (HANDSHAKE, [_, ..]) if self.schedule.is_some() => self.take_messages(content)?,
            _ => return Err(InvalidMessage::InvalidContentType.into()),
        }
        self.useless += 1;
        if self.useless > USELESS_MAX { Err(PeerMisbehaved::TooManyEmptyFragments.into()) } else { Ok(0) }
    }

    /// Handles the handshake messages that follow the handshake: session tickets and key updates. An incomplete
    /// message is kept for the next record.
    fn take_messages(&mut self, content: &[u8]) -> Result<(), Error> {
        let mut messages = std::mem::take(&mut self.message);
        messages.extend_from_slice(content);
        let mut rest = messages.as_slice();

        while let Some(([kind, length @ ..], after)) = rest.split_first_chunk::<4>() {
            // A message has a type, and a length of three bytes.
            let length = length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            if length > MESSAGE_MAX {
                return Err(InvalidMessage::HandshakePayloadTooLarge.into());
            }
            let Some((body, after)) = after.split_at_checked(length) else { break };

            match (*kind, body, &mut self.schedule) {
                // This proxy resumes no sessions.
                (NEW_SESSION_TICKET, ..) if self.side == Side::Client => {}
                // A record has one key, so nothing may follow the message.
                (KEY_UPDATE, [is_requested @ (0 | 1)], Some(schedule)) if after.is_empty() => {
                    self.receiving = Key::new(schedule.next_receiving()?)?;
                    self.owes_update |= *is_requested == 1;
                }
                _ => return Err(InvalidMessage::UnexpectedMessage("a message after the handshake").into()),
            }
            rest = after;
        }

        self.message = rest.to_vec();
        Ok(())
    }
}
