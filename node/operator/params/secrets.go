package params

// The client encrypts secrets to the fleet's secret key. Keys are numbered, and the attribute
// definition.ParameterKey has the number of the one that a version uses. Voters accept a new
// version only under the current key. A value is "exposed" if a former voter may hold its key.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

// encryptIfSecret replaces the content of a change with its ciphertext, if it is a secret. Encrypting the
// same value twice gives different ciphertexts, which would look like a change. So an unchanged
// value keeps its stored ciphertext, provided that this operator may compare the two.
func encryptIfSecret(ctx context.Context, api *client.Client, change *client.Change) error {
	if !definitions.IsSecret(change.Attributes) {
		delete(change.Attributes, definition.ParameterKey)
		return nil
	}
	if err := checkPlaintext(change); err != nil {
		return err
	}

	const withContents = true
	newest, err := definitions.Newest(ctx, api, definition.Parameter, withContents, change.Name)
	if err != nil {
		return err
	}
	stored := newest[change.Name]
	if stored.Removed || !definitions.IsSecret(stored.Attributes) {
		return Encrypt(ctx, api, change)
	}

	// Assume that the stored ciphertext is kept. Otherwise Encrypt sets the current key's number.
	change.Attributes[definition.ParameterKey] = stored.Attributes[definition.ParameterKey]

	// If the comparison fails, the value counts as changed, and the error is examined below.
	same, compareErr := HasValue(ctx, api, &stored, change.Content)
	if same {
		keep, err := keepsCiphertext(ctx, api, &stored, change.Attributes)
		if err != nil {
			return err
		}
		if keep {
			change.Content = stored.Bytes()
			return nil
		}
	}

	// An operator who cannot read the old value can still replace it.
	unreadable := fleet.KindOf(compareErr) == fleet.Denied || fleet.KindOf(compareErr) == fleet.NotFound
	if compareErr != nil && !unreadable {
		return compareErr
	}
	return Encrypt(ctx, api, change)
}

// keepsCiphertext reports whether the voters accept v's ciphertext with other attributes. If not,
// the value must be encrypted again. That is an error for an exposed value, because it would no
// longer be listed as one.
func keepsCiphertext(ctx context.Context, api *client.Client, v *fleet.DefinitionView, attributes map[string]string) (bool, error) {
	if maps.Equal(attributes, v.Attributes) { // there is nothing to store
		return true, nil
	}

	var key fleet.DescribeSecretKeyResult
	if err := ops.DescribeSecretKey.Call(ctx, api, fleet.DescribeSecretKeyRequest{}, &key); err != nil {
		return false, err
	}
	if keyNumber(v) <= key.Exposed {
		return false, fleet.Errorf(fleet.Conflict, "a former voter or root key can decrypt the value of %s, so it cannot be stored again", v.Name).
			WithHint("give it a new value with: fleet param put %s --secret", v.Name)
	}
	return keyNumber(v) == key.Number, nil
}

func keyNumber(secret *fleet.DefinitionView) int {
	n, _ := strconv.Atoi(secret.Attributes[definition.ParameterKey]) // validated when it was stored
	return n
}

// HasValue asks a voter whether a version of a secret has a value.
func HasValue(ctx context.Context, api *client.Client, v *fleet.DefinitionView, value []byte) (bool, error) {
	var result fleet.CompareSecretResult
	req := fleet.CompareSecretRequest{Name: v.Name, Version: v.Version, SHA256: fleet.Sum(value).String()}
	err := ops.CompareSecret.Call(ctx, api, req, &result)
	return result.Equal, err
}

// PutSecretAttributes stores a secret with another description and pattern, and the value of
// version, which must be the newest. It reads the value only to check it against a new pattern,
// or to encrypt it to the current key.
func PutSecretAttributes(ctx context.Context, api *client.Client, name string, version uint32,
	description, pattern string) ([]definitions.PutResult, error) {
	found, err := Get(ctx, api, "", []string{fmt.Sprintf("%s:%d", name, version)}, false)
	if err != nil {
		return nil, err
	}
	v := &found[0]
	attributes := map[string]string{
		definition.ParameterType:        definition.TypeSecureString,
		definition.ParameterDescription: description,
		definition.ParameterPattern:     pattern,
	}

	if definitions.IsSecret(v.Attributes) {
		merged := inherit(v.Attributes, attributes)
		keep, err := keepsCiphertext(ctx, api, v, merged)
		if err != nil {
			return nil, err
		}
		newPattern := pattern != "" && pattern != v.Attributes[definition.ParameterPattern]
		if keep && !newPattern {
			change := definitions.NewVersion(name, v.Bytes(), merged)
			return definitions.Put(ctx, api, definition.Parameter, []client.Change{change}, &version)
		}
	}

	// v points into found, so this gives it the plaintext.
	if err := Decrypt(ctx, api, found); err != nil {
		return nil, fmt.Errorf("cannot keep the current value: %w", err)
	}
	return Put(ctx, api, []client.Change{definitions.NewVersion(name, v.Bytes(), attributes)}, PutOptions{IfVersion: &version})
}

// isOldKey reports whether the voters rejected a secret that is not encrypted to the current key.
func isOldKey(err error) bool {
	e, ok := errors.AsType[*fleet.Error](err)
	return ok && e.Code == fleet.CodeOldSecretKey
}

// Encrypt replaces the content of a change, which the caller has validated, with its ciphertext.
func Encrypt(ctx context.Context, api *client.Client, change *client.Change) error {
	key, err := api.SecretKey(ctx)
	if err != nil {
		return err
	}
	change.Attributes[definition.ParameterKey] = fmt.Sprint(key.N)
	change.Content, err = secrets.Seal(key, change.Name, change.Content)
	return err
}

// Decrypt replaces the content of each secret with its value. It requires GetSecrets.
func Decrypt(ctx context.Context, api *client.Client, all []fleet.DefinitionView) error {
	var names []string
	var encrypted []*fleet.DefinitionView // in the order of names
	for i := range all {
		if definitions.IsSecret(all[i].Attributes) && !all[i].Removed {
			names = append(names, fmt.Sprintf("%s:%d", all[i].Name, all[i].Version))
			encrypted = append(encrypted, &all[i])
		}
	}

	values, err := api.Secrets(ctx, names)
	if err != nil {
		return err
	}
	for i, secret := range encrypted {
		secret.Content, secret.Binary = values[i], nil
	}
	return nil
}

// PlaintextWarnings warns if the history of a secret has unencrypted versions.
func PlaintextWarnings(ctx context.Context, api *client.Client, name string) []fleet.Warning {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: []string{name}, Versions: true})
	if err != nil { // only warn, because the secret is already stored
		return []fleet.Warning{{
			Message: fmt.Sprintf("cannot check %s for earlier plaintext versions: %v", name, err), Remedy: "fleet param versions " + name,
		}}
	}

	plain := 0
	pinned := ""
	for _, v := range found.Definitions {
		if v.Removed || definitions.IsSecret(v.Attributes) {
			continue
		}
		plain++
		if slices.Contains(v.Labels, fleet.DefaultLabel) {
			pinned = fmt.Sprintf(`; plaintext version %d has the label "default" and is still in use`, v.Version)
		}
	}

	if plain > 0 {
		return []fleet.Warning{{
			Message: fmt.Sprintf("%s still has %s, readable by every operator%s", name, operator.Count(plain, "plaintext version"), pinned),
			Remedy: fmt.Sprintf("rotate the value, since the log and backups keep it; to delete the history: fleet param rm %s, then fleet param put %[1]s --secret",
				name),
		}}
	}
	return nil
}

// RotateSecretKey replaces the key that new secrets are encrypted to.
func RotateSecretKey(ctx context.Context, api *client.Client) (made fleet.RotateSecretKeyResult, err error) {
	var key fleet.DescribeSecretKeyResult
	if err := ops.DescribeSecretKey.Call(ctx, api, fleet.DescribeSecretKeyRequest{}, &key); err != nil {
		return made, err
	}
	err = ops.RotateSecretKey.Call(ctx, api, fleet.RotateSecretKeyRequest{After: key.Number}, &made)
	return made, err
}
