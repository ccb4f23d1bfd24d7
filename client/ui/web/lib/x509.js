// The fields of a certificate that lists show (RFC 5280, section 4.1). Nothing is verified.

/** A DER value. @typedef {{tag: number, bytes: Uint8Array}} Value */

const [VERSION, UTC_TIME, BMP_STRING] = [0xa0, 0x17, 0x1e];
const COMMON_NAME = "85,4,3";

/** @type {(pem: string) => {subject: string, issuer: string, expires: string}} */
export function parseCertificate(pem) {
  const bytes = Uint8Array.from(atob(pem.split("-----")[2]), (character) => character.charCodeAt(0));
  const [signed] = children(children({ bytes })[0]);
  const [, , issuer, validity, subject] = children(signed).filter(({ tag }) => tag !== VERSION);
  return {
    subject: commonName(subject),
    issuer: commonName(issuer),
    expires: timestamp(children(validity)[1]),
  };
}

/** @type {(parent: {bytes: Uint8Array}) => Value[]} */
function children({ bytes }) {
  const values = [];
  for (let at = 0; at < bytes.length;) {
    const [tag, first] = [bytes[at++], bytes[at++]];
    const length =
      first < 0x80
        ? first
        : bytes.subarray(at, (at += first - 0x80)).reduce((sum, byte) => sum * 256 + byte, 0);
    values.push({ tag, bytes: bytes.subarray(at, (at += length)) });
  }
  return values;
}

/** @type {(value: Value) => string} */
const decode = ({ tag, bytes }) => new TextDecoder(tag === BMP_STRING ? "utf-16be" : "utf-8").decode(bytes);

/** Falls back to the last attribute. @type {(name: Value) => string} */
function commonName(name) {
  const attributes = children(name).flatMap(children).map(children);
  const found = attributes.findLast(([type]) => type.bytes.join() === COMMON_NAME) ?? attributes.at(-1);
  return found ? decode(found[1]) : "";
}

/** @type {(value: Value) => string} */
function timestamp(value) {
  const century = value.tag !== UTC_TIME ? "" : decode(value) < "50" ? "20" : "19";
  return (century + decode(value)).replace(/(....)(..)(..)(..)(..)/, "$1-$2-$3T$4:$5:");
}
