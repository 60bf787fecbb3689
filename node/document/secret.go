package document

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// A command contains a placeholder (a "mark") instead of a stored secret. The host substitutes
// the secret if a grant allows it to read it. A placeholder contains special characters, so it
// always reaches a script as a variable and never as text.

// secretMark matches a placeholder such as {{fleet-secret:/db/password:3}}. Its groups are the
// secret's name and version.
var secretMark = regexp.MustCompile(`\{\{fleet-secret:([a-zA-Z0-9_./-]+):([1-9][0-9]{0,8})\}\}`)

// SecretMarkPrefix starts every placeholder.
const SecretMarkPrefix = "{{fleet-secret:"

// SecretMark returns the placeholder for a version of a secret parameter.
func SecretMark(name string, version uint32) string {
	return fmt.Sprintf("%s%s:%d}}", SecretMarkPrefix, name, version)
}

// HasSecretMark reports whether value contains a secret placeholder.
func HasSecretMark(value []byte) bool { return secretMark.Match(value) }

// ReplaceSecretMarks replaces each secret placeholder in text with the result of a function.
func ReplaceSecretMarks(text string, replace func(mark string) string) string {
	return secretMark.ReplaceAllStringFunc(text, replace)
}

// NamesSecret reports whether text contains a placeholder for the named secret.
func NamesSecret(text []byte, name string) bool {
	return slices.ContainsFunc(secretMark.FindAllSubmatch(text, -1), func(m [][]byte) bool { return string(m[1]) == name })
}

// isFlatSecret reports whether value is the placeholder of a secret whose name has no leading
// slash. Release 0.2.0 would pass such a placeholder to the script as text.
func isFlatSecret(value []byte) bool {
	m := secretMark.FindSubmatch(value)
	return m != nil && m[1][0] != '/'
}

// OpenSecrets replaces the secret placeholders in env with the values that find returns, and
// reports whether there were any. It calls find for every placeholder, even after a failure, and
// returns the first error.
func OpenSecrets(env []string, find func(name string, version uint32) (string, error)) (opened []string, hasSecrets bool, firstErr error) {
	open := func(mark string) string {
		hasSecrets = true

		value, err := find(parseSecretMark(mark))
		if firstErr == nil {
			firstErr = err
		}
		return value
	}

	opened = make([]string, len(env))
	for i, variable := range env {
		opened[i] = secretMark.ReplaceAllStringFunc(variable, open)
	}
	return opened, hasSecrets, firstErr
}

// parseSecretMark is the inverse of SecretMark. mark must match secretMark.
func parseSecretMark(mark string) (name string, version uint32) {
	match := secretMark.FindStringSubmatch(mark)
	n, _ := strconv.ParseUint(match[2], 10, 32) //nolint:errcheck // the pattern has digits only
	return match[1], uint32(n)
}

// SecretsOf returns the sorted names of the secrets that a command can make a host decrypt.
// For a document that a host reads from a file, only the parameters are known. Templates can
// read more secrets: see TemplateReads.
func SecretsOf(d *Document, parameters map[string][]string) ([]string, error) {
	return secretsOf(d, parameters, credentialKeys)
}

// ExposesSecret reports whether a command uses a secret other than as a download credential.
// Download credentials do not count, because scripts cannot read them.
func ExposesSecret(d *Document, parameters map[string][]string) (bool, error) {
	var noCredentials []string
	names, err := secretsOf(d, parameters, noCredentials)
	return len(names) > 0, err
}

// secretsOf returns the sorted names of the secrets that a command uses. A download credential
// counts only if its sourceInfo key is listed in credentials.
func secretsOf(d *Document, parameters map[string][]string, credentials []string) ([]string, error) {
	// Collect every text in which a host replaces placeholders, starting with the scripts' environment.
	find := CarriedBy(parameters)
	_, texts, err := Resolve(d, parameters, find)
	if err != nil {
		return nil, err
	}

	// Preconditions select different steps on each platform.
	for _, platform := range platforms {
		steps, err := StepsOf(d, parameters, platform, anyAction)
		if err != nil {
			return nil, err
		}
		for i := range steps {
			forwarded, err := steps[i].forwardedValues(find, credentials)
			if err != nil {
				return nil, err
			}
			texts = append(texts, forwarded...)
			texts = append(texts, steps[i].ownSecretTexts()...)
		}
	}

	var names []string
	for _, text := range texts {
		for _, m := range secretMark.FindAllStringSubmatch(text, -1) {
			names = append(names, m[1])
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// ownSecretTexts returns the texts in which the step's own action accepts secrets.
func (s *Step) ownSecretTexts() (texts []string) {
	// Resolve sets Parameters only for a step that renders templates.
	if s.Parameters != nil {
		texts = append(texts, asText(s.Parameters))
		for _, file := range s.Sources {
			texts = append(texts, file.Content)
		}
	}

	// An action has at most one input that accepts secrets, such as a file's content.
	if input := actions.All[s.Action].Secret; input != "" {
		texts = append(texts, asText(s.Inputs[input]))
	}
	return texts
}

// forwardedValues returns the credentials of a step's download, and the values that it passes to
// another document.
func (s *Step) forwardedValues(find Find, credentials []string) (texts []string, err error) {
	if s.downloads() || s.Action == ActionRemoteDocument {
		source, err := s.Download(find)
		if err != nil {
			return nil, err
		}
		for _, key := range credentials {
			texts = append(texts, source.Info[key])
		}
	}
	if !s.runsDocument() {
		return texts, nil
	}

	in, err := s.Document(find)
	if err != nil {
		return nil, err
	}

	// Only the host can read a local document, so assume that it uses all its parameters.
	if in.Local {
		for _, values := range in.Parameters {
			texts = append(texts, values...)
		}
		return texts, nil
	}

	// StepsOf already includes the steps of an embedded document. Only its environment is missing.
	content, err := find(Documents, in.Path)
	if err != nil {
		return nil, err
	}
	inner, err := Parse(content)
	if err != nil {
		return nil, err
	}
	_, env, err := Resolve(inner, in.Parameters, find)
	return append(texts, env...), err
}

// refuseSecret rejects a step input that contains a secret. Secrets are allowed only in a
// script's environment and in secret inputs. Step.Download checks sourceInfo.
func refuseSecret(s *Step, input string, v any) error {
	isSourceInfo := s.downloads() && input == "sourceInfo"
	allowed := s.runsDocument() || s.takesSecret(input) || isSourceInfo
	if allowed || !secretMark.MatchString(asText(v)) {
		return nil
	}
	return fleet.CodeErrorf(fleet.Invalid, codeParameters,
		"step %s: %s: a secret parameter can only be used as a script variable or a download credential, or as a file's content or a password",
		s.Name, input)
}
