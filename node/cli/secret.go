package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
)

// This file is the secret parameters of the command line: they are sealed here,
// before anything is signed, and opened by a voter for who may read them.

func isSecret(attributes map[string]string) bool {
	return attributes[definition.ParameterType] == definition.TypeSecureString
}

// shownValue is a parameter's value for people; a secret one is not shown.
func shownValue(v *fleet.DefinitionView) string {
	if isSecret(v.Attributes) {
		return "(sealed)"
	}
	return v.Content
}

var keyFileEnd = onFirstUse(`\n-----END [A-Z0-9 ]+-----\r?\n$`)

// isKeyFile reports whether a value ends like a PEM or OpenSSH key file, including
// the final newline. OpenSSH rejects a private key without that newline.
func isKeyFile(value string) bool { return keyFileEnd().MatchString(value) }

// readValue prompts for the value of a parameter, or reads it from a file or stdin.
// Without --raw it converts the text to UTF-8 and removes the final newline, except
// from a key file.
func (e *env) readValue(c *cli.Context, name string) ([]byte, error) {
	in, file := e.in, c.String("file")
	switch {
	case file != "" && file != "-":
		f, err := os.Open(file)
		var named *fs.PathError // what was taken for a path may be the value
		if errors.As(err, &named) {
			err = fmt.Errorf("the file that --file names: %w", named.Err)
		}
		if err != nil {
			return nil, fmt.Errorf("value of %s: %w", name, err)
		}
		defer f.Close() //nolint:errcheck // read only
		in = f
	case file == "" && e.inTTY:
		first, err := e.secret("Value of " + name + ": ")
		if err != nil || !c.Bool("secret") {
			return first, err
		}
		again, err := e.secret("Again: ")
		if err == nil && !bytes.Equal(first, again) {
			err = fleet.Errorf(fleet.Invalid, "the two are not the same")
		}
		return first, err
	}
	b, err := io.ReadAll(io.LimitReader(in, 2*secrets.MaxValue+64<<10)) // what is cut is too long, also as UTF-16
	if err == nil && !c.Bool("raw") {
		b, err = savedtext.UTF8(b)
	}
	if err != nil {
		return nil, fmt.Errorf("value of %s: %w", name, err)
	}
	if c.Bool("raw") || isKeyFile(string(b)) {
		return b, nil
	}
	value, _ := strings.CutSuffix(string(b), "\n")
	return []byte(strings.TrimSuffix(value, "\r")), nil
}

// warnOfPlaintextVersions warns if the history of a secret has unencrypted versions.
func (e *env) warnOfPlaintextVersions(ctx context.Context, api *client.Client, name string) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: []string{name}, Versions: true})
	if err != nil { // the secret is stored, so the command has succeeded
		e.warningLines([]fleet.Warning{{
			Message: fmt.Sprintf("cannot check %s for earlier plaintext versions: %v", name, err), Remedy: "fleet param versions " + name,
		}})
		return
	}
	plain, pinned := 0, ""
	for _, v := range found.Definitions {
		if v.Removed || isSecret(v.Attributes) {
			continue
		}
		plain++
		if slices.Contains(v.Labels, fleet.DefaultLabel) {
			pinned = fmt.Sprintf(`; plaintext version %d has the label "default" and is still in use`, v.Version)
		}
	}
	if plain > 0 {
		e.warningLines([]fleet.Warning{{
			Message: fmt.Sprintf("%s still has %s, readable by every operator%s", name, count(plain, "plaintext version"), pinned),
			Remedy: fmt.Sprintf("rotate the value, since the log and backups keep it; to delete the history: fleet param rm %s, then fleet param put %[1]s --secret",
				name),
		}})
	}
}

// sealer seals the secret ones of several parameters, again when the key was
// changed meanwhile.
type sealer struct {
	api   *client.Client
	clear map[string][]byte // values, by name
}

// put seals what is secret of items and has put set all of them.
func (s *sealer) put(ctx context.Context, items []client.Change, put func([]client.Change) ([]putResult, error)) ([]putResult, error) {
	for try := 1; ; try++ {
		if err := s.seal(ctx, items); err != nil {
			return nil, err
		}
		done, err := put(items)
		var told *fleet.Error
		if !errors.As(err, &told) || told.Code != fleet.CodeOldSecretKey || try == mostTries {
			return done, err
		}
	}
}

func (s *sealer) seal(ctx context.Context, items []client.Change) error {
	typ, err := definition.ByName(definition.Parameter)
	if err != nil {
		return err
	}
	for n := range items {
		i := &items[n]
		if !isSecret(i.Attributes) {
			delete(i.Attributes, definition.ParameterKey)
			continue
		}
		value, there := s.clear[i.Name]
		if !there {
			value = i.Content
			s.clear[i.Name] = value
		}
		plain := maps.Clone(i.Attributes) // its pattern binds the value, which only this machine sees
		delete(plain, definition.ParameterType)
		if err := typ.Check(i.Name, value, plain); err != nil {
			return err
		}
		if same, err := s.same(ctx, i, value); err != nil || same {
			if err != nil {
				return err
			}
			continue
		}
		key, err := s.api.SecretKey(ctx)
		if err != nil {
			return err
		}
		i.Attributes[definition.ParameterKey] = fmt.Sprint(key.N)
		if i.Content, err = secrets.Seal(key, i.Name, value); err != nil {
			return err
		}
	}
	return nil
}

// same makes i what there is already if that has the same value, as far as this
// operator may know: sealed again it would look like another.
func (s *sealer) same(ctx context.Context, i *client.Change, value []byte) (bool, error) {
	found, err := s.api.Definitions(ctx, fleet.DescribeDefinitionsRequest{
		Type: definition.Parameter, Names: []string{i.Name + ":" + fleet.SelectNewest}, Contents: true,
	})
	if err != nil || len(found.Definitions) == 0 || found.Definitions[0].Removed || !isSecret(found.Definitions[0].Attributes) {
		return false, err
	}
	v := &found.Definitions[0]
	known, err := s.api.Secrets(ctx, []string{fmt.Sprintf("%s:%d", v.Name, v.Version)})
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.NotFound || err == nil && known[0] != string(value) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	i.Content, i.Attributes[definition.ParameterKey] = v.Bytes(), v.Attributes[definition.ParameterKey]
	return true, nil
}

// hostAnswers reports whether this host is to be asked for what could not be read as an
// operator: there is no credential, or it is of this host's fleet, whose voters are away.
func (e *env) hostAnswers(c *cli.Context, err error) bool {
	if exitCode(mayGoLater(err)) != ExitNoQuorum {
		return isNoCredential(err)
	}
	cred, _, err := e.credential(c)
	if err != nil {
		return false
	}
	host, err := e.local(c).Status(c.Context)
	return err == nil && host.FleetId == cred.Fleet
}

// granted reads what grants give this host and this account, for who could not read as
// an operator: why says so.
func (e *env) granted(c *cli.Context, why error, path string, names []string) ([]fleet.DefinitionView, error) {
	all, age, err := e.local(c).Granted(c.Context, path, names)
	switch fleet.KindOf(err) {
	case fleet.Unavailable, fleet.Other:
		if err != nil && e.enrolledHere() {
			return nil, exitError(e.fail(mayGoLater(err))) // --stale would not help
		}
		if err != nil { // this is no host of a fleet
			return nil, why
		}
	case fleet.Denied:
		if !isNoCredential(why) {
			return nil, why
		}
		return nil, fleet.Errorf(fleet.Denied, "%w", err).WithHint("an operator lets this host read: fleet param grant put PATH --label KEY=VALUE --user NAME")
	}
	if err != nil {
		return nil, err
	}
	if age > 0 {
		fmt.Fprintf(e.err, "no voter answers: these values are %s old\n", age)
	}
	views := make([]fleet.DefinitionView, 0, len(all))
	for _, p := range all {
		views = append(views, fleet.DefinitionView{
			Name: p.Name, Version: uint32(p.Version), Newest: uint32(p.Version), Content: p.Value, Modified: fleet.InstantOf(p.LastModifiedDate.Nanos()),
		})
	}
	return views, nil
}

// openSecrets puts the values of secret parameters in the place of what they are
// sealed as, for an operator who may read them.
func openSecrets(ctx context.Context, api *client.Client, all []fleet.DefinitionView) error {
	var names []string
	var at []int
	for i := range all {
		if isSecret(all[i].Attributes) && !all[i].Removed {
			names, at = append(names, fmt.Sprintf("%s:%d", all[i].Name, all[i].Version)), append(at, i)
		}
	}
	values, err := api.Secrets(ctx, names)
	if err != nil {
		return err
	}
	for n, i := range at {
		all[i].Content, all[i].Binary = values[n], nil
	}
	return nil
}
