package backups

import (
	"time"

	"filippo.io/age"

	"fleet/node/operator/agekeys"
)

// These names are part of the Go library. fleet itself uses package agekeys, which links no host code.

// ThrowawayRecipient calls agekeys.ThrowawayRecipient.
func ThrowawayRecipient() (string, error) { return agekeys.ThrowawayRecipient() }

// GenerateKey calls agekeys.GenerateKey.
func GenerateKey(path string, now time.Time) (recipient string, created bool, _ error) {
	return agekeys.GenerateKey(path, now)
}

// Identities calls agekeys.Identities.
func Identities(path string) ([]age.Identity, error) { return agekeys.Identities(path) }

// PassphraseIdentity calls agekeys.PassphraseIdentity.
func PassphraseIdentity(phrase []byte) ([]age.Identity, error) {
	return agekeys.PassphraseIdentity(phrase)
}
