// Package commandbuild turns an intent (a document's name, parameters and hosts) into a
// complete command request: document contents, parameter values, each host's patch
// baseline and patch ordering. All of it is signed, and the voters compare it with
// their own state.
//
// Binding is pure. It reads only through Store and uses no clock, network or
// randomness, so a client and a voter with the same state derive the same request.
package commandbuild

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

const documentType = "Document"

// Store reads stored definitions.
type Store interface {
	// Find returns NAME or NAME:VERSION with its content, or a NotFound error.
	Find(typ, reference string) (*fleet.DefinitionView, error)
}

// Document binds a document, NAME or NAME:VERSION, and everything that it refers to.
func Document(store Store, asked string, req *ssm.SendCommandRequest) (*document.Document, error) {
	return bindDocument(store, asked, req, false)
}

// DocumentAsSSM is like Document, but first expands {{ssm:NAME}} in the caller's values. It
// rejects secret references that would be left unresolved.
func DocumentAsSSM(store Store, asked string, req *ssm.SendCommandRequest) (*document.Document, error) {
	d, err := bindDocument(store, asked, req, true)
	if err != nil {
		return nil, err
	}
	if all := document.Literals(d, req.Parameters); len(all) > 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidParameters",
			"parameter %s: %s: SecureString parameters and ssm-secure are not supported in this value",
			all[0].Parameter, all[0].Reference).
			WithHint("put the reference in a document, and grant its hosts the secret")
	}
	return d, nil
}

// resolver reads the definitions that one request refers to, and records them in req.Uses.
type resolver struct {
	store Store
	req   *ssm.SendCommandRequest

	types map[string]string // type of each stored parameter that was read
	named [][]byte          // texts that may name a secret: documents, the caller's values and secret placeholders
}

// read returns a document, or the value or type of a stored parameter. For a secret, it returns a placeholder.
func (r *resolver) read(kind, asked string) ([]byte, error) {
	typ := documentType
	switch kind {
	case document.StoredTypes:
		return []byte(r.types[asked]), nil
	case document.Stored:
		typ = definition.Parameter
	}

	if typ == documentType && definition.BuiltIn(asked) {
		v, err := BuiltInDocument(asked)
		if err != nil {
			return nil, err
		}
		return v.Bytes(), nil
	}

	v, err := r.store.Find(typ, asked)
	if typ == documentType && fleet.KindOf(err) == fleet.NotFound && document.Equivalent(asked) != "" {
		_, err = BuiltInDocument(asked) // suggest fleet's equivalent for an AWS document whose name is not reserved
	}
	if err != nil {
		return nil, err
	}

	_, selector := fleet.CutSelector(asked)
	r.req.Uses = append(r.req.Uses, ssm.Use{Type: typ, Name: v.Name, Selector: selector, Version: v.Version, SHA256: v.SHA256})
	if typ == definition.Parameter {
		r.types[asked] = v.Attributes[definition.ParameterType]
	}

	if v.Attributes[definition.ParameterType] == definition.TypeSecureString {
		mark := []byte(document.SecretMark(v.Name, v.Version))
		r.named = append(r.named, mark)
		return mark, nil
	}
	if typ == documentType {
		r.named = append(r.named, v.Bytes())
	}

	// The parameter's author may not be allowed to read that secret.
	if typ == definition.Parameter && document.HasSecretMark(v.Bytes()) {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "the value of parameter %s cannot refer to a secret", v.Name)
	}
	return v.Bytes(), nil
}

// readNamed is like read, but rejects a stored parameter that none of r.named refers to.
func (r *resolver) readNamed(kind, asked string) ([]byte, error) {
	refers := func(text []byte) bool { return document.RefersTo(text, asked) }
	if kind == document.Stored && !slices.ContainsFunc(r.named, refers) {
		return nil, document.ErrNestedReference()
	}
	return r.read(kind, asked)
}

func bindDocument(store Store, asked string, req *ssm.SendCommandRequest, expand bool) (*document.Document, error) {
	r := &resolver{store: store, req: req, types: map[string]string{}}
	asked = document.NameOf(asked)
	content, err := r.read(document.Documents, withBuiltInVersion(asked, req.Parameters))
	if err != nil {
		return nil, err
	}

	req.DocumentName, _ = fleet.CutSelector(asked)
	req.DocumentHash = fleet.Sum(content).String()
	req.DocumentHashType = "Sha256"
	if len(req.Uses) > 0 {
		req.DocumentVersion = fmt.Sprint(req.Uses[0].Version)
	}

	d, err := document.Parse(content)
	if err != nil {
		return nil, err
	}
	r.named = append(r.named, fmt.Append(nil, req.Parameters))

	find := r.read
	if expand {
		// Expanded values become part of the caller's input, so they are not recorded in req.Uses.
		uses := req.Uses
		given := req.Parameters
		req.Parameters, err = document.ExpandStored(d, given, r.read)
		if err != nil {
			return nil, err
		}
		req.Uses = uses
		if !maps.EqualFunc(given, req.Parameters, slices.Equal) {
			find = r.readNamed // JSON escapes can hide a reference from ExpandStored
		}
	}

	req.Parameters, err = document.Bind(d, req.Parameters, find)
	if err == nil && len(r.types) > 0 {
		err = refuseComposed(d, req.Parameters, r.named)
	}
	return d, err
}

// refuseComposed rejects a command that uses a secret whose placeholder is in none of the
// texts in named. Such a placeholder was assembled from plain stored values, by concatenation
// or through JSON escapes.
func refuseComposed(d *document.Document, parameters map[string][]string, named [][]byte) error {
	secrets, err := document.SecretsOf(d, parameters)
	for _, name := range secrets {
		if !slices.ContainsFunc(named, func(text []byte) bool { return document.NamesSecret(text, name) }) {
			return fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "the value of a stored parameter cannot refer to a secret")
		}
	}
	return err
}
