package gossip

import (
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"

	"golang.org/x/crypto/chacha20poly1305"
)

// A packet consists of a version (1 byte), a nonce (24 bytes), and memberlist's message
// encrypted with XChaCha20-Poly1305, with the ring's label as additional data.
const (
	sealVersion  = 1
	sealOverhead = 1 + chacha20poly1305.NonceSizeX + chacha20poly1305.Overhead

	// PacketSize is the largest packet that is sent: it fits an Ethernet frame
	// with room for tunnels.
	PacketSize = 1400

	// maxPacketSize is the largest packet accepted. Peers may be configured for jumbo frames.
	maxPacketSize = 9216
)

var errBadPacket = errors.New("packet rejected: wrong size, version or key")

// keyring encrypts with its first key and decrypts with any. It is immutable; SetKeys replaces it.
type keyring struct {
	aeads []cipher.AEAD
	label []byte
}

func newKeyring(keys [][]byte, label string) (*keyring, error) {
	if len(keys) == 0 {
		return nil, errors.New("no gossip key")
	}
	k := &keyring{label: []byte(label)}
	for i, key := range keys {
		aead, err := chacha20poly1305.NewX(key)
		if err != nil {
			return nil, fmt.Errorf("gossip key %d: %w", i+1, err)
		}
		k.aeads = append(k.aeads, aead)
	}
	return k, nil
}

func (k *keyring) seal(plain []byte) []byte {
	var nonce [chacha20poly1305.NonceSizeX]byte
	_, _ = rand.Read(nonce[:]) // crypto/rand crashes instead of returning an error
	return k.sealWith(nonce, plain)
}

func (k *keyring) sealWith(nonce [chacha20poly1305.NonceSizeX]byte, plain []byte) []byte {
	out := make([]byte, 0, sealOverhead+len(plain))
	out = append(out, sealVersion)
	out = append(out, nonce[:]...)
	return k.aeads[0].Seal(out, nonce[:], plain, k.label)
}

// open decrypts a packet into a new slice.
func (k *keyring) open(b []byte) ([]byte, error) {
	if len(b) <= sealOverhead || len(b) > maxPacketSize || b[0] != sealVersion {
		return nil, errBadPacket
	}
	nonce, sealed := b[1:1+chacha20poly1305.NonceSizeX], b[1+chacha20poly1305.NonceSizeX:]
	for _, aead := range k.aeads {
		if plain, err := aead.Open(nil, nonce, sealed, k.label); err == nil {
			return plain, nil
		}
	}
	return nil, errBadPacket
}
