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
	r := newResolver(store, req)
	d, err := r.selectDocument(asked)
	if err != nil {
		return nil, err
	}
	return d, r.bindParameters(d, r.read)
}

// DocumentAsSSM is like Document, but first expands {{ssm:NAME}} in the caller's values. It
// rejects secret references that would be left unresolved.
func DocumentAsSSM(store Store, asked string, req *ssm.SendCommandRequest) (*document.Document, error) {
	r := newResolver(store, req)
	d, err := r.selectDocument(asked)
	if err != nil {
		return nil, err
	}
	expanded, err := r.expandParameters(d)
	if err != nil {
		return nil, err
	}

	// Stored values are now mixed with the caller's, and binding would resolve any reference in
	// them. ExpandStored rejects such references, but cannot see one that JSON escapes disguise.
	read := r.read
	if expanded {
		read = r.readIfReferenced
	}
	if err := r.bindParameters(d, read); err != nil {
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
//
// A request never contains a secret, only a placeholder such as {{fleet-secret:/db/password:3}}.
// Documents and the caller may refer to secrets. The value of a plain stored parameter may not,
// because its author may lack permission to read them. So the resolver keeps the texts that it
// trusts, and finally checks that every secret in the command comes from one of them.
type resolver struct {
	store Store
	req   *ssm.SendCommandRequest

	types   map[string]string // type of each stored parameter that was read
	trusted [][]byte          // documents, the caller's values, and the placeholders of the secrets that were read
}

func newResolver(store Store, req *ssm.SendCommandRequest) *resolver {
	return &resolver{store: store, req: req, types: map[string]string{}}
}

// read returns a document, or the value or type of a stored parameter. For a secret, it returns a placeholder.
func (r *resolver) read(kind, asked string) ([]byte, error) {
	switch kind {
	case document.StoredTypes:
		return []byte(r.types[asked]), nil
	case document.Stored:
		return r.readParameter(asked)
	}
	return r.readDocument(asked)
}

func (r *resolver) readDocument(asked string) ([]byte, error) {
	if definition.BuiltIn(asked) {
		v, err := BuiltInDocument(asked)
		if err != nil {
			return nil, err
		}
		return v.Bytes(), nil
	}

	v, err := r.store.Find(documentType, asked)
	if fleet.KindOf(err) == fleet.NotFound && document.Equivalent(asked) != "" {
		_, err = BuiltInDocument(asked) // suggest fleet's equivalent for an AWS document whose name is not reserved
	}
	if err != nil {
		return nil, err
	}
	r.recordUse(documentType, asked, v)

	// Documents are never encrypted, but an API client can give one a secret's Type attribute. The
	// placeholder is then an invalid document. Voters of all releases must agree on that result.
	if isSecret(v) {
		return r.recordSecret(v), nil
	}
	r.trusted = append(r.trusted, v.Bytes())
	return v.Bytes(), nil
}

func (r *resolver) readParameter(asked string) ([]byte, error) {
	v, err := r.store.Find(definition.Parameter, asked)
	if err != nil {
		return nil, err
	}
	r.recordUse(definition.Parameter, asked, v)
	r.types[asked] = v.Attributes[definition.ParameterType]

	if isSecret(v) {
		return r.recordSecret(v), nil
	}

	// A plain value must not contain a secret's placeholder: its author may not be allowed to read that secret.
	if document.HasSecretMark(v.Bytes()) {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "the value of parameter %s cannot refer to a secret", v.Name)
	}
	return v.Bytes(), nil
}

func (r *resolver) recordUse(typ, asked string, v *fleet.DefinitionView) {
	_, selector := fleet.CutSelector(asked)
	r.req.Uses = append(r.req.Uses, ssm.Use{Type: typ, Name: v.Name, Selector: selector, Version: v.Version, SHA256: v.SHA256})
}

func isSecret(v *fleet.DefinitionView) bool {
	return v.Attributes[definition.ParameterType] == definition.TypeSecureString
}

// recordSecret adds a secret's placeholder to r.trusted, and returns it.
func (r *resolver) recordSecret(v *fleet.DefinitionView) []byte {
	mark := []byte(document.SecretMark(v.Name, v.Version))
	r.trusted = append(r.trusted, mark)
	return mark
}

// readIfReferenced is like read, but rejects a stored parameter that no trusted text refers to.
func (r *resolver) readIfReferenced(kind, asked string) ([]byte, error) {
	refers := func(text []byte) bool { return document.RefersTo(text, asked) }
	if kind == document.Stored && !slices.ContainsFunc(r.trusted, refers) {
		return nil, document.ErrNestedReference()
	}
	return r.read(kind, asked)
}

// selectDocument reads the document to run, and sets the request's fields that identify it. It also
// records the caller's values in r.trusted, before anything is substituted in them.
func (r *resolver) selectDocument(asked string) (*document.Document, error) {
	req := r.req
	asked = document.NameOf(asked)
	content, err := r.readDocument(withBuiltInVersion(asked, req.Parameters))
	if err != nil {
		return nil, err
	}

	req.DocumentName, _ = fleet.CutSelector(asked)
	req.DocumentHash = fleet.Sum(content).String()
	req.DocumentHashType = "Sha256"
	if len(req.Uses) > 0 { // readDocument records a use only for a stored document
		req.DocumentVersion = fmt.Sprint(req.Uses[0].Version)
	}

	d, err := document.Parse(content)
	if err != nil {
		return nil, err
	}

	callerValues := fmt.Append(nil, req.Parameters) // only searched for references, so any layout works
	r.trusted = append(r.trusted, callerValues)
	return d, nil
}

// expandParameters replaces {{ssm:NAME}} in the request's values, and reports whether any changed.
func (r *resolver) expandParameters(d *document.Document) (changed bool, err error) {
	earlierUses := r.req.Uses
	given := r.req.Parameters
	r.req.Parameters, err = document.ExpandStored(d, given, r.read)
	if err != nil {
		return false, err
	}

	// Expanded values become part of the caller's input, so discard the uses that read has recorded.
	r.req.Uses = earlierUses
	return !maps.EqualFunc(given, r.req.Parameters, slices.Equal), nil
}

// bindParameters resolves the references of the document, and stores the results in the request.
func (r *resolver) bindParameters(d *document.Document, read func(kind, asked string) ([]byte, error)) (err error) {
	r.req.Parameters, err = document.Bind(d, r.req.Parameters, read)
	if err != nil {
		return err
	}

	if len(r.types) == 0 { // no stored value was read, so none can have formed a placeholder
		return nil
	}
	return refuseComposed(d, r.req.Parameters, r.trusted)
}

// refuseComposed rejects a command that uses a secret whose placeholder is in none of the
// trusted texts. Such a placeholder was assembled from plain stored values, by concatenation
// or through JSON escapes.
func refuseComposed(d *document.Document, parameters map[string][]string, trusted [][]byte) error {
	// If any secrets are returned beside an error, their rejection takes precedence over it.
	secrets, err := document.SecretsOf(d, parameters)
	for _, name := range secrets {
		if !slices.ContainsFunc(trusted, func(text []byte) bool { return document.NamesSecret(text, name) }) {
			return fleet.CodeErrorf(fleet.Invalid, "InvalidParameters", "the value of a stored parameter cannot refer to a secret")
		}
	}
	return err
}
