package sessionbroker

// The SSH host keys are stable without being stored. Each is derived from a signature that only this
// host can make, and that it never reveals.

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/sha256"

	"golang.org/x/crypto/ssh"

	"fleet/node/identity"
)

func serverKey(agent identity.PrivateKey) ssh.Signer {
	seed := sha256.Sum256(agent.Sign(identity.UseSession, []byte("key of the SSH server")))
	return signerOf(ed25519.NewKeyFromSeed(seed[:]))
}

func ecdsaServerKey(agent identity.PrivateKey) ssh.Signer {
	seed := sha256.Sum256(agent.Sign(identity.UseSession, []byte("ECDSA key of the SSH server")))
	for {
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed[:]); err == nil {
			return signerOf(key)
		}
		seed = sha256.Sum256(seed[:]) // one number in 2^32 exceeds the order of the curve
	}
}

func signerOf(key any) ssh.Signer {
	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		panic(err) // it supports both types of key
	}
	return signer
}
