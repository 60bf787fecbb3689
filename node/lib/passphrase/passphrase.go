// Package passphrase encrypts to a passphrase with age, at the one cost that all of fleet uses.
package passphrase

import "filippo.io/age"

// DefaultWork is the base-2 logarithm of scrypt's work factor: about one second per guess.
const DefaultWork = 18

// Work is the cost of new files. Only a TestMain changes it, to save that second for every key.
var Work = DefaultWork

// Recipient returns the recipient that encrypts to a passphrase.
func Recipient(phrase []byte) (age.Recipient, error) {
	recipient, err := age.NewScryptRecipient(string(phrase))
	if err != nil {
		return nil, err
	}
	recipient.SetWorkFactor(Work)
	return recipient, nil
}
