package folders

// An identity provider has two encodings: the file that a user edits in a folder (a folder.Item), and
// the content that the fleet stores. This file converts between them. The two sides are compared as
// canonical files, so that a difference in comments or layout is not a change.

import (
	"bytes"
	"context"

	"fleet/node/fleet"
	"fleet/node/operator/providers"
	"fleet/node/spec/folder"
	"fleet/node/spec/sso"
)

// readProvider returns the provider of a file, and its stored form.
func readProvider(item *folder.Item) (*fleet.IdentityProvider, []byte, error) {
	_, p, err := folder.ParseProvider(item.Content)
	if err != nil {
		return nil, nil, err
	}
	if err := sso.CheckName(item.Name); err != nil {
		return nil, nil, err
	}
	content, err := providers.Encode(p)
	return p, content, err
}

// convertProvider returns a provider's item as it would be stored. It fails if a new or changed
// provider refers to a secret that does not exist.
func convertProvider(ctx context.Context, _ *Plan, d pair) (*folder.Item, error) {
	if matchesProvider(d.item, d.stored) {
		return asStored(d.item, d.stored), nil
	}

	p, content, err := readProvider(d.item)
	if err != nil {
		return nil, err
	}
	converted := *d.item
	converted.Content = content
	return &converted, providers.CheckSecret(ctx, d.api, p)
}

// matchesProvider reports whether a file has the content of a stored version. It is false if either
// does not parse, as when the provider is new and v is empty.
func matchesProvider(item *folder.Item, v *fleet.DefinitionView) bool {
	fromFile, _, err := readProvider(item)
	if err != nil {
		return false
	}
	storedText, err := providerText(v.Bytes())
	if err != nil {
		return false
	}
	return bytes.Equal(storedText, canonicalProviderFile(fromFile))
}

// providerText returns the stored form of a provider as a file.
func providerText(content []byte) ([]byte, error) {
	p, err := sso.Decode(content)
	if err != nil {
		return nil, err
	}
	sso.Normalize(p)
	return canonicalProviderFile(p), nil
}

func canonicalProviderFile(p *fleet.IdentityProvider) []byte {
	const withoutName = ""
	return folder.FormatProvider(withoutName, p)
}

// exportProvider returns the file for a stored provider. It keeps an existing file that is equivalent.
func exportProvider(_ context.Context, _ *Edit, d pair) ([]byte, error) {
	if d.item != nil && matchesProvider(d.item, d.stored) {
		return d.item.Content, nil
	}
	return providerText(d.stored.Bytes())
}

// checkProvider validates a provider's file without contacting the fleet.
func checkProvider(item *folder.Item) error {
	_, _, err := readProvider(item)
	return err
}
