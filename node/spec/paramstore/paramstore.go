// Package paramstore implements the five read operations of SSM Parameter Store: names,
// selectors, filters and paging. The hosts' parameter endpoint and the gateway share it,
// and each supplies the parameters as a Source.
package paramstore

import (
	"cmp"
	"context"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// A Version is one version of a parameter.
type Version = fleet.DefinitionView

// A Source provides the parameters that one caller may read. For any other parameter, it
// either omits it or returns an error.
type Source interface {
	// Allow returns an error if the source hides a name or path because the caller may not read
	// it. Allow("") returns an error if the caller may not read any parameter.
	Allow(name string) error

	// Find returns the version for each NAME or NAME:SELECTOR that has one.
	Find(ctx context.Context, references []string) (map[string]*Version, error)

	// History returns all versions of the names in their order, oldest first.
	History(ctx context.Context, names []string) ([]Version, error)

	// List returns default versions in the order of their names, and whether more follow.
	List(ctx context.Context, r Range) (_ []Version, more bool, _ error)

	// Decrypt replaces the content of each secret with its plaintext.
	Decrypt(ctx context.Context, versions []Version) error
}

// A Range selects up to Limit names that begin with Prefix and sort after After.
type Range struct {
	Prefix, After string
	Limit         int
	Values        bool // whether the contents are needed
}

// A Store answers requests from a source.
type Store struct {
	Source

	// TagPrefix is the key prefix of annotations that are tags. If it is empty, tag filters are rejected.
	TagPrefix string

	// Described, if set, is called for each item of DescribeParameters and GetParameterHistory, with
	// the name that the response uses.
	Described func(name string, v *Version)
}

// Annotations for fields that have no effect outside AWS, and their values.
const (
	KeyAnnotation      = "KeyId"
	TierAnnotation     = "Tier"
	DataTypeAnnotation = "DataType"

	DefaultKey      = "alias/aws/ssm"
	DefaultDataType = "text"
	TierStandard    = "Standard"
	TierAdvanced    = "Advanced"
	TierIntelligent = "Intelligent-Tiering"
)

func typeOf(v *Version) string {
	return cmp.Or(v.Attributes[definition.ParameterType], definition.TypeString)
}

func keyOf(v *Version) string {
	if typeOf(v) == definition.TypeSecureString {
		return cmp.Or(v.Annotations[KeyAnnotation], DefaultKey)
	}
	return ""
}

// TierOf returns the tier of a parameter.
func TierOf(v *Version) string {
	if v.Annotations[TierAnnotation] == TierAdvanced {
		return TierAdvanced
	}
	return TierStandard
}

func dataTypeOf(v *Version) string { return cmp.Or(v.Annotations[DataTypeAnnotation], DefaultDataType) }

// valueOf returns the value, or for a secret that was not decrypted, a text that identifies it.
func valueOf(v *Version, decrypted bool) string {
	if typeOf(v) == definition.TypeSecureString && !decrypted {
		return "sealed:" + v.SHA256
	}
	return v.Content
}

func parameterOf(name, selector string, v *Version, decrypted bool) ssm.Parameter {
	return ssm.Parameter{
		Name:             name,
		Type:             typeOf(v),
		Value:            valueOf(v, decrypted),
		Version:          int64(v.Version),
		Selector:         selector,
		LastModifiedDate: ssm.Time(v.Modified),
		ARN:              ARN(name),
		DataType:         dataTypeOf(v),
	}
}

func (s Store) decryptIf(ctx context.Context, requested bool, versions []Version) error {
	if !requested {
		return nil
	}
	return s.Decrypt(ctx, versions)
}
