// Package params reads and writes parameters, secrets and the grants that let hosts
// read them. Secrets are encrypted here, before anything is signed, and decrypted by
// a voter for those who may read them.
package params

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// Prepare sets the attributes on every item and validates the items without contacting the
// fleet. The type attribute is case-insensitive.
func Prepare(items []client.Change, attributes map[string]string) error {
	attributes = maps.Clone(attributes)
	for _, typ := range []string{definition.TypeString, definition.TypeStringList, definition.TypeSecureString} {
		if strings.EqualFold(typ, attributes[definition.ParameterType]) {
			attributes[definition.ParameterType] = typ
		}
	}

	for n := range items {
		items[n].Attributes = attributes
		if err := entry.CheckDefinitionName(items[n].Name); err != nil {
			return err
		}
		if err := checkPlaintext(&items[n]); err != nil {
			return err
		}
	}
	return nil
}

// checkPlaintext checks a value before encryption, since voters cannot match a secret
// against its pattern.
func checkPlaintext(i *client.Change) error {
	plain := maps.Clone(i.Attributes)
	if definitions.IsSecret(plain) {
		delete(plain, definition.ParameterType)
	}
	return definitions.Check(definition.Parameter, i.Name, i.Content, plain)
}

// PutOptions are the conditions of a Put.
type PutOptions struct {
	IfVersion     *uint32 // the version that must be the newest
	FromArguments bool    // the values were on a command line, so secrets are refused
}

// Put encrypts the secrets among items and stores all items. It retries if the secret key is
// rotated meanwhile. An attribute that an item lacks is inherited from the newest version, and
// an empty one is removed. Put leaves the resulting attributes in items.
//
// A new value that looks like a credential is refused, unless the parameter has an explicit type.
func Put(ctx context.Context, api *client.Client, items []client.Change, opts PutOptions) ([]definitions.PutResult, error) {
	const withContents = false
	newest, err := definitions.Newest(ctx, api, definition.Parameter, withContents, definitions.ChangedNames(items)...)
	if err != nil {
		return nil, err
	}

	for n, i := range items {
		merged := inherit(newest[i.Name].Attributes, i.Attributes)
		if definitions.IsSecret(merged) && opts.FromArguments {
			return nil, operator.Usagef("%s is a secret and cannot be passed as an argument: it would be visible to other local users and in the shell history", i.Name).
				WithHint("use fleet param put %s --secret, which prompts for the value or reads it from stdin or --file FILE", i.Name)
		}
		items[n].Attributes = merged
		if err := SettleType(&items[n], new(newest[i.Name])); err != nil {
			return nil, err
		}
	}

	// Version 0 means "must not exist". A deleted parameter meets that condition, but its deletion is
	// stored as a version, so the request must expect that version instead.
	mustNotExist := opts.IfVersion != nil && *opts.IfVersion == 0
	if mustNotExist && len(items) == 1 {
		if v := newest[items[0].Name]; v.Removed {
			opts.IfVersion = &v.Version
		}
	}

	return encryptAndStore(ctx, api, items, opts.IfVersion)
}

// encryptAndStore stores items with their secrets encrypted. If the fleet rejects them because its
// secret key was rotated in between, it encrypts them again.
func encryptAndStore(ctx context.Context, api *client.Client, items []client.Change, ifVersion *uint32) ([]definitions.PutResult, error) {
	for try := 1; ; try++ {
		sealed := slices.Clone(items) // items keeps the plaintext
		for n := range sealed {
			if err := encryptIfSecret(ctx, api, &sealed[n]); err != nil {
				return nil, err
			}
		}

		done, err := definitions.Put(ctx, api, definition.Parameter, sealed, ifVersion)
		if !isOldKey(err) || try == definitions.MaxTries {
			return done, err
		}
	}
}

// inherit returns the old attributes with the given ones applied. An empty one is removed.
func inherit(old, given map[string]string) map[string]string {
	merged := map[string]string{}
	maps.Copy(merged, old)
	maps.Copy(merged, given)
	maps.DeleteFunc(merged, func(_, value string) bool { return value == "" })
	return merged
}

// Get returns the parameters below a path, or the named ones. With open, secrets are decrypted.
func Get(ctx context.Context, api *client.Client, path string, names []string, open bool) ([]fleet.DefinitionView, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Path: path, Names: names, Contents: true})
	if err != nil {
		return nil, err
	}

	// Find also tries a name's other spelling, and explains what is missing.
	if len(all.Missing) > 0 {
		all.Definitions = nil
		for _, name := range names {
			v, err := definitions.Find(ctx, api, definition.Parameter, name)
			if err != nil {
				return nil, err
			}
			all.Definitions = append(all.Definitions, *v)
		}
	}

	if open {
		err = Decrypt(ctx, api, all.Definitions)
	}
	return all.Definitions, err
}

var keyFileEnd = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\n-----END [A-Z0-9 ]+-----\r?\n$`) })

// IsKeyFile reports whether a value ends like a PEM or OpenSSH key file, including
// the final newline. OpenSSH rejects a private key without that newline.
func IsKeyFile(value string) bool { return keyFileEnd().MatchString(value) }

// TextValue converts a file to UTF-8 and removes the final newline, except from a key file.
func TextValue(b []byte) ([]byte, error) {
	b, err := savedtext.UTF8(b)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot read the value: %w", err).
			WithHint("encode binary data first, for example with base64")
	}
	if IsKeyFile(string(b)) {
		return b, nil
	}

	text := strings.TrimSuffix(string(b), "\n")
	text = strings.TrimSuffix(text, "\r")
	return []byte(text), nil
}

// FromHost converts what a host has read through its grants into what Get returns.
func FromHost(all []ssm.Parameter, path string) []fleet.DefinitionView {
	views := make([]fleet.DefinitionView, 0, len(all))
	for _, p := range all {
		views = append(views, fleet.DefinitionView{
			Name:       p.Name,
			Version:    uint32(p.Version),
			Newest:     uint32(p.Version),
			Content:    p.Value,
			Attributes: map[string]string{definition.ParameterType: p.Type},
			Modified:   fleet.InstantOf(p.LastModifiedDate.Nanos()),
		})
	}

	// For the path "/", a host also lists names without a leading slash. Drop them to match Get.
	return slices.DeleteFunc(views, func(v fleet.DefinitionView) bool { return !strings.HasPrefix(v.Name, path) })
}
