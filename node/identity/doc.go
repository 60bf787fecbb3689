// Package identity implements a fleet's identities and authentication: keys, certificates,
// trust.json, activations, and the small documents that these keys sign.
//
// The root key certifies quorum identities and issuing keys, and signs trust.json, which lists
// the currently trusted voters and issuing keys. An issuing key certifies agents and signs
// node records. An agent key identifies one host, and an operator key one person. Both are
// checked against committed state rather than a certificate.
//
// Invariants:
//
//   - The only algorithm is Ed25519. Each format has its own signing context
//     (Use), so a signature is never valid for another. Nothing is negotiated.
//   - Signed data is stored and forwarded byte for byte. Decoders accept only
//     the canonical encoding, so two readers cannot interpret a document
//     differently. A new field requires a new format version.
//   - A certificate's identity comes only from its single URI SAN. VerifyChain
//     checks each link itself, because crypto/x509 accepts far more than the
//     two chain layouts used here, and name constraints have been bypassed too
//     often to enforce roles.
//   - Parsing uses no clock, network or file, and verification takes the time
//     as an argument, so the replicated state machine may call both.
//   - Private keys and activation codes cannot be printed, logged or encoded
//     by accident. Only a few explicit methods expose them.
package identity
