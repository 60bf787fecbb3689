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
	in := Source{Info: map[string]string{}}
	kind, _ := s.Inputs["sourceType"].(string)
	in.Type = spelling(sourceTypes, kind)
	if in.Type == "" {
		return in, s.inputError("sourceType", "expected one of %s", strings.Join(sourceTypes, ", "))
	}
	info, err := mapInput(s.Inputs["sourceInfo"])
	if err != nil {
		return in, s.inputError("sourceInfo", "%w", err)
	}

	keys := sourceKeys[in.Type]
	for _, given := range slices.Sorted(maps.Keys(info)) {
		key := spelling(keys, given)
		value := asText(info[given])
		credential := slices.Contains(credentialKeys, key)
		// A null sha256 is not skipped, so that it fails validation.
		unset := info[given] == nil && in.Type != "HTTP" && key != "sha256"

		switch {
		case key == "" && !in.Carried():
			return in, s.inputError("sourceInfo", "unknown key %.64q: expected one of %s", given, strings.Join(keys, ", "))
		case key == "" || unset:
			continue
		case !credential && secretMark.MatchString(value):
			return in, s.inputError("sourceInfo", "%s cannot be a secret parameter", key)
		case credential && isStoredReference(value):
			name, _ := cutStored(wholeReference.FindStringSubmatch(value)[1])
			stored, err := find(Stored, name)
			if err != nil {
				return in, err
			}
			value = string(stored)
		}
		in.Info[key] = value
	}

	// Accept an S3 download step without a path here, and let it fail on the host: a custom
	// document may be written to continue after that step fails.
	if in.Info[keys[0]] == "" && (in.Type != "S3" || s.Action != ActionDownload) {
		return in, s.inputError("sourceInfo", "%s is required", keys[0])
	}
	if m := in.Info["authMethod"]; m != "" && !strings.EqualFold(m, "None") && !strings.EqualFold(m, "Basic") {
		return in, s.inputError("sourceInfo", "authMethod must be None or Basic")
	}
	if in.Type == "Git" || in.Type == "GitHub" {
		if in.Git, err = parseRepository(in.Type == "GitHub", in.Info); err != nil {
			return in, s.inputError("sourceInfo", "%w", err)
		}
	}

	in.Destination, _ = s.Inputs["destinationPath"].(string)
	if s.Action == ActionDownloadScripts && in.Destination != "" {
		in.Destination += "/"
	}
	return in, nil
}

// spelling returns the entry of known that matches word case-insensitively, or "".
func spelling(known []string, word string) string {
	if i := slices.IndexFunc(known, func(k string) bool { return strings.EqualFold(k, word) }); i >= 0 {
		return known[i]
	}
	return ""
}
