package folders

import (
	"bytes"
	"cmp"
	"context"

	"fleet/node/fleet"
	"fleet/node/operator/providers"
	"fleet/node/spec/folder"
	"fleet/node/spec/sso"
)

// readProvider returns the provider of a file, and its stored form.
func readProvider(item *folder.Item) (*fleet.IdentityProvider, []byte, error) {
	_, p, err := folder.ParseProvider(item.Content)
	if err := cmp.Or(err, sso.CheckName(item.Name)); err != nil {
		return nil, nil, err
	}
	content, err := providers.Encode(p)
	return p, content, err
}

// convertProvider returns a provider's item as it would be stored.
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

// matchesProvider reports whether a file has the content of a stored version.
func matchesProvider(item *folder.Item, v *fleet.DefinitionView) bool {
	p, _, err := readProvider(item)
	stored, notStored := providerText(v.Bytes())
	return err == nil && notStored == nil && bytes.Equal(stored, folder.FormatProvider("", p))
}

// providerText returns the stored form of a provider as a file.
func providerText(content []byte) ([]byte, error) {
	p, err := sso.Decode(content)
	if err != nil {
		return nil, err
	}
	sso.Normalize(p)
	return folder.FormatProvider("", p), nil
}

func exportProvider(_ context.Context, _ *Edit, d pair) ([]byte, error) {
	if d.item != nil && matchesProvider(d.item, d.stored) {
		return d.item.Content, nil
	}
	return providerText(d.stored.Bytes())
}

func checkProvider(item *folder.Item) error {
	_, _, err := readProvider(item)
	return err
}
