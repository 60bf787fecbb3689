package secrets

// This file seals the input of a command.
//
// The client encrypts the input with a random key, and seals that key like a secret parameter. The
// ciphertext is part of the signed command, and voters hand out only the key. So one voter cannot
// replace the input, which may be code, and nothing that is stored confirms a guess.

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

const inputKeySize = 32

// Input is the plaintext of a command's input, by the name of each variable or fleet.StdinName.
type Input map[string][]byte

// EncryptInput encrypts input with a new key. The caller completes the result with SealInputKey.
func EncryptInput(input Input) (_ *fleet.SealedInput, key []byte, _ error) {
	key = make([]byte, inputKeySize)
	_, _ = rand.Read(key) // it never fails
	aead, err := inputCipher(key)
	if err != nil {
		return nil, nil, err
	}

	sealed := &fleet.SealedInput{}
	for _, name := range slices.Sorted(maps.Keys(input)) {
		sealed.Items = append(sealed.Items, fleet.InputItem{Name: name, Ciphertext: aead.Seal(nil, nil, input[name], []byte(name))})
	}
	return sealed, key, nil
}

// DecryptInput returns the plaintext of sealed input.
func DecryptInput(sealed *fleet.SealedInput, key []byte) (Input, error) {
	aead, err := inputCipher(key)
	if err != nil {
		return nil, err
	}

	input := Input{}
	for _, item := range sealed.Items {
		// An empty slice as the destination keeps an empty value from being nil.
		input[item.Name], err = aead.Open([]byte{}, nil, item.Ciphertext, []byte(item.Name))
		if err != nil {
			return nil, fleet.Errorf(fleet.Corrupt, "the key does not open the sealed input")
		}
	}
	return input, nil
}

func inputCipher(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "the key of the sealed input is damaged: %w", err)
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// An InputBinding is the command for which input is sealed. Everyone who may read a command sees the
// ciphertext, so it must not open for their own script, or for the same script on their own host.
type InputBinding struct {
	Operator   fleet.OperatorName
	Signer     fleet.KeyID
	Document   fleet.Digest
	RunAs      string
	Parameters map[string][]string
}

// Digest returns the value of fleet.SealedInput.For. It omits the targets, the timeout and the markers that
// clients add, so that the signer can repeat the command.
func (b InputBinding) Digest() fleet.Digest {
	parameters := maps.Clone(b.Parameters)
	delete(parameters, fleet.InputParameter)
	delete(parameters, fleet.NeedsParameter)
	delete(parameters, fleet.ValuesMarker)
	delete(parameters, "executionTimeout")
	return fleet.Sum(wire.MustMarshal([]any{b.Operator, b.Signer, b.Document, b.RunAs, wire.StringMap(parameters)}))
}

// inputKeyName returns the name under which a key is sealed. The name of a parameter has no colon.
func inputKeyName(binding fleet.Digest) string { return "input:" + binding.String() }

// SealInputKey stores the key that EncryptInput returned in sealed, for one command.
func SealInputKey(sealed *fleet.SealedInput, key []byte, to *identity.SecretKey, command InputBinding) (err error) {
	sealed.For = command.Digest()
	sealed.Key, err = Seal(to, inputKeyName(sealed.For), key)
	return err
}

// OpenInputKey returns the key of a command's input. open decrypts a secret, like Ring.Open.
func OpenInputKey(command InputBinding, open func(name string, sealed []byte) ([]byte, error)) ([]byte, error) {
	sealed, err := fleet.ParseSealedInput(command.Parameters[fleet.InputParameter])
	if err != nil {
		return nil, fleet.Errorf(fleet.Denied, "%w", err)
	}

	key, err := open(inputKeyName(command.Digest()), sealed.Key)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.Corrupt {
		return nil, fleet.Errorf(fleet.Denied, "the input was sealed for another command or another sender")
	}
	return key, err
}
