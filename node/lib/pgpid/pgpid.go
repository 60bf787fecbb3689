// Package pgpid reads the key IDs in OpenPGP keys and signatures (RFC 9580). It verifies nothing, so
// an ID can explain why a signature was rejected, but is no reason to accept one.
//
// An ID is 16 uppercase hexadecimal digits. Input can be binary or armored. Parts that are malformed,
// or of another version than 4, yield no ID.
package pgpid

import (
	"bytes"
	"crypto/sha1"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/cryptobyte"

	"fleet/node/lib/lazyregexp"
)

const (
	version = 4
	idBytes = 8 // an ID is the end of a fingerprint

	signaturePacket = 2
	keyPacket       = 6
	subkeyPacket    = 14

	issuerSubpacket            = 16
	issuerFingerprintSubpacket = 33
)

// Keys returns the sorted IDs of the public keys and subkeys in some files.
func Keys(files ...[]byte) (ids []string) {
	for _, file := range files {
		for _, p := range readPackets(file) {
			if p.kind == keyPacket || p.kind == subkeyPacket {
				ids = append(ids, keyID(p.body))
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func keyID(key []byte) string {
	const fingerprintPrefix = 0x99
	header := binary.BigEndian.AppendUint16([]byte{fingerprintPrefix}, uint16(len(key)))
	fingerprint := sha1.Sum(slices.Concat(header, key))
	return formatID(fingerprint[:])
}

func formatID(fingerprint []byte) string {
	return fmt.Sprintf("%X", fingerprint[len(fingerprint)-idBytes:])
}

// Signers returns the IDs of the keys that made a detached signature, or signed a cleartext message.
func Signers(file []byte) (ids []string) {
	for _, p := range readPackets(file) {
		if p.kind != signaturePacket {
			continue
		}
		if id := issuer(p.body); id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// issuer returns the ID of the key that a signature names, or "".
func issuer(signature cryptobyte.String) string {
	const fixedFields = 4 // the version, the type and two algorithms
	var hashed, unhashed cryptobyte.String
	if !signature.Skip(fixedFields) || !signature.ReadUint16LengthPrefixed(&hashed) || !signature.ReadUint16LengthPrefixed(&unhashed) {
		return ""
	}

	subpackets := slices.Concat(hashed, unhashed)
	for {
		subpacket, ok := readBody(&subpackets)
		if !ok {
			return ""
		}
		if len(subpacket) <= idBytes {
			continue
		}

		const criticalBit = 0x80
		if kind := subpacket[0] &^ criticalBit; kind == issuerSubpacket || kind == issuerFingerprintSubpacket {
			return formatID(subpacket)
		}
	}
}

type packet struct {
	kind byte
	body []byte
}

// The first byte of a packet has these bits.
const (
	packetBit    = 0x80
	newFormatBit = 0x40
)

// readPackets returns the packets whose body starts with the supported version.
func readPackets(file []byte) (all []packet) {
	input := cryptobyte.String(dearmor(file))
	for {
		p, ok := readPacket(&input)
		if !ok {
			return all
		}
		if bytes.HasPrefix(p.body, []byte{version}) {
			all = append(all, p)
		}
	}
}

func readPacket(input *cryptobyte.String) (packet, bool) {
	var header byte
	if !input.ReadUint8(&header) {
		return packet{}, false
	}
	if header&newFormatBit != 0 {
		body, ok := readBody(input)
		return packet{kind: header & 0b11_1111, body: body}, ok
	}

	// In the old format, the last two bits select a length field of 1, 2 or 4 bytes.
	lengthBytes := 1 << (header & 0b11)
	body, ok := readPrefixed(input, lengthBytes)
	return packet{kind: (header >> 2) & 0b1111, body: body}, ok
}

// readBody reads a length in the new format, which takes 1, 2 or 5 bytes, and then that many bytes.
func readBody(input *cryptobyte.String) (body []byte, ok bool) {
	const twoByteStart, longMarker, longBytes = 192, 255, 4

	var first, second byte
	if !input.ReadUint8(&first) {
		return nil, false
	}
	if first == longMarker {
		return readPrefixed(input, longBytes)
	}

	length := int(first)
	if first >= twoByteStart {
		if !input.ReadUint8(&second) {
			return nil, false
		}
		length = (length-twoByteStart)<<8 + int(second) + twoByteStart
	}
	ok = input.ReadBytes(&body, length)
	return body, ok
}

// readPrefixed reads a big-endian length, and then that many bytes.
func readPrefixed(input *cryptobyte.String, lengthBytes int) (body []byte, ok bool) {
	var field []byte
	if !input.ReadBytes(&field, lengthBytes) {
		return nil, false
	}

	length := 0
	for _, b := range field {
		length = length<<8 + int(b)
	}
	ok = input.ReadBytes(&body, length)
	return body, ok
}

// armor captures the Base64 text of a block, after any headers such as "Version: 1". It stops at
// the "=" of the padding or the checksum.
var armor = lazyregexp.New(`-----BEGIN PGP (?:PUBLIC KEY BLOCK|SIGNATURE)-----\s*(?:.*:.*\n)*([A-Za-z0-9+/\s]+)`)

// dearmor returns the binary form of a file.
func dearmor(file []byte) (decoded []byte) {
	if len(file) > 0 && file[0]&packetBit != 0 {
		return file
	}

	for _, match := range armor.FindAllStringSubmatch(string(file), -1) {
		text := strings.Join(strings.Fields(match[1]), "")
		if block, err := base64.RawStdEncoding.DecodeString(text); err == nil {
			decoded = append(decoded, block...)
		}
	}
	return decoded
}
