package document

import (
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Source is the source and destination of a download.
type Source struct {
	Type        string            // as SSM spells it: HTTP, SSMDocument and others
	Info        map[string]string // sourceInfo; credentials may be secret placeholders
	Git         *Repository       // for the types Git and GitHub
	Destination string            // a file, or a directory when it exists or ends in a slash
}

// Carried reports whether the content is embedded in the command.
func (s Source) Carried() bool { return s.Type == sourceDocument }

// Name returns the file name to use if the destination is a directory.
func (s Source) Name() string {
	if s.Git != nil {
		return path.Base(s.Git.Path)
	}
	if s.Carried() {
		name, _, _ := strings.Cut(NameOf(s.Info["name"]), ":")
		return path.Base(name) + ".json" // regardless of the format, as in SSM
	}
	u, err := url.Parse(s.Info["url"])
	if err != nil || strings.Trim(u.Path, "/.") == "" {
		return "download"
	}
	return path.Base(u.Path)
}

var sourceTypes = []string{sourceDocument, "HTTP", "GitHub", "Git", "S3"}

// sourceKeys lists the valid sourceInfo keys for each source type. The first key is required.
// Unknown keys are rejected, because ignoring a misspelled sha256 or getOptions could download
// the wrong content.
//
// These keys are fleet extensions: sha256 for HTTP, path and allowInsecureDownload for Git,
// and every S3 key except path.
var sourceKeys = map[string][]string{
	sourceDocument: {"name"},
	"HTTP":         {"url", "authMethod", "username", "password", "allowInsecureDownload", "sha256"},
	"Git":          {"repository", "getOptions", "username", "password", "privateSSHKey", "skipHostKeyChecking", "path", "allowInsecureDownload"},
	"GitHub":       {"repository", "owner", "path", "getOptions", "tokenInfo"},
	"S3":           {"path", "endpoint", "region", "accessKey", "secretKey", "sha256", "allowInsecureDownload"},
}

// credentialKeys are the sourceInfo keys that may hold a secret. A stored parameter reference
// in one of them is resolved even if it comes from the caller and not from the document.
var credentialKeys = []string{"username", "password", "privateSSHKey", "tokenInfo", "accessKey", "secretKey"}

// Download reads the inputs of a resolved step that downloads. It looks up
// credentials with find.
func (s *Step) Download(find Find) (Source, error) {
	sourceType, _ := s.Inputs["sourceType"].(string)
	source := Source{Type: canonicalSpelling(sourceTypes, sourceType), Info: map[string]string{}}
	if source.Type == "" {
		return source, s.inputError("sourceType", "expected one of %s", strings.Join(sourceTypes, ", "))
	}

	if err := s.readSourceInfo(&source, find); err != nil {
		return source, err
	}
	if err := s.checkSourceInfo(source); err != nil {
		return source, err
	}

	isGitHub := source.Type == "GitHub"
	if source.Type == "Git" || isGitHub {
		repository, err := parseRepository(isGitHub, source.Info)
		if err != nil {
			return source, s.inputError("sourceInfo", "%w", err)
		}
		source.Git = repository
	}

	source.Destination, _ = s.Inputs["destinationPath"].(string)
	if s.Action == ActionDownloadScripts && source.Destination != "" {
		source.Destination += "/" // this action always downloads into a directory
	}
	return source, nil
}

// readSourceInfo fills source.Info from the input sourceInfo, with the keys spelled as in sourceKeys.
func (s *Step) readSourceInfo(source *Source, find Find) error {
	info, err := mapInput(s.Inputs["sourceInfo"])
	if err != nil {
		return s.inputError("sourceInfo", "%w", err)
	}

	validKeys := sourceKeys[source.Type]
	for _, givenKey := range slices.Sorted(maps.Keys(info)) {
		key := canonicalSpelling(validKeys, givenKey)
		if key == "" {
			if source.Carried() {
				continue // a stored document has no optional keys to misspell
			}
			return s.inputError("sourceInfo", "unknown key %.64q: expected one of %s", givenKey, strings.Join(validKeys, ", "))
		}

		// A null that is kept becomes the text "null". As a sha256, that fails the download instead
		// of turning off its verification. For HTTP, it also decides whether url and authMethod are
		// valid, on which voters must agree with release 0.4.0.
		keepsNull := source.Type == "HTTP" || key == "sha256"
		if info[givenKey] == nil && !keepsNull {
			continue
		}
		if info[givenKey] == nil && slices.Contains(credentialKeys, key) {
			delete(source.Info, key) // like any value, it overrides another spelling of the key
			continue
		}

		value, err := s.resolveSourceValue(key, asText(info[givenKey]), find)
		if err != nil {
			return err
		}
		source.Info[key] = value
	}
	return nil
}

// resolveSourceValue looks up a credential that is given as a reference, such as
// {{ssm-secure:/git/token}}. It rejects a secret under any key that is not a credential.
func (s *Step) resolveSourceValue(key, value string, find Find) (string, error) {
	isCredential := slices.Contains(credentialKeys, key)
	if !isCredential && secretMark.MatchString(value) {
		return "", s.inputError("sourceInfo", "%s cannot be a secret parameter", key)
	}
	if !isCredential || !isStoredReference(value) {
		return value, nil
	}

	name, _ := cutStored(wholeReference.FindStringSubmatch(value)[1])
	stored, err := find(Stored, name)
	return string(stored), err
}

// checkSourceInfo rejects a source that lacks its required key or has an unknown authMethod.
func (s *Step) checkSourceInfo(source Source) error {
	// Accept an S3 download step without a path here, and let it fail on the host: a custom
	// document may be written to continue after that step fails.
	checkedByHost := source.Type == "S3" && s.Action == ActionDownload
	requiredKey := sourceKeys[source.Type][0]
	if source.Info[requiredKey] == "" && !checkedByHost {
		return s.inputError("sourceInfo", "%s is required", requiredKey)
	}

	method := source.Info["authMethod"]
	if method != "" && !strings.EqualFold(method, "None") && !strings.EqualFold(method, "Basic") {
		return s.inputError("sourceInfo", "authMethod must be None or Basic")
	}
	return nil
}

// canonicalSpelling returns the entry of known that matches word case-insensitively, or "".
func canonicalSpelling(known []string, word string) string {
	if i := slices.IndexFunc(known, func(k string) bool { return strings.EqualFold(k, word) }); i >= 0 {
		return known[i]
	}
	return ""
}
