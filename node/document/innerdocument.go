package document

// A step can download files, or run another document. This file names those actions, and reads the
// inputs that select the inner document and its parameters:
//
//	action: aws:runDocument
//	inputs:
//	  documentType: SSMDocument
//	  documentPath: tidy
//	  documentParameters: {Days: 7}

import (
	"fmt"
	"strings"

	"fleet/node/fleet"
)

// Actions that bring other documents or files to a host.
const (
	ActionDownload = "aws:downloadContent"
	ActionDocument = "aws:runDocument"

	// ActionDownloadScripts is like ActionDownload, but downloads into a directory and makes the
	// files executable.
	ActionDownloadScripts = "fleet:downloadScripts"

	// ActionDownloadedScript is an alias of aws:runShellScript that release 0.2.0 deliberately
	// does not recognize. A 0.2.0 host fails the preceding ActionDownloadScripts step as unknown
	// and continues despite onFailure, so it would otherwise run the script without the download.
	ActionDownloadedScript = "fleet:runDownloadedScript"

	// ActionRemoteDocument runs the document that sourceType and sourceInfo locate.
	ActionRemoteDocument = "fleet:runRemoteDocument"
)

func (s *Step) runsDocument() bool {
	return s.Action == ActionDocument || s.Action == ActionRemoteDocument
}

func (s *Step) downloads() bool {
	return s.Action == ActionDownload || s.Action == ActionDownloadScripts
}

// sourceDocument is the sourceType and documentType of a document stored in the fleet.
const sourceDocument = "SSMDocument"

// Inner describes the nested document that an ActionDocument or ActionRemoteDocument step runs.
type Inner struct {
	Source     *Source // to download first, if not nil
	Local      bool    // Path is a file in the command's directory, not a stored document
	Path       string  // file path or document name
	Parameters map[string][]string
}

// Document reads the inputs of a resolved step of ActionDocument or ActionRemoteDocument.
func (s *Step) Document(find Find) (Inner, error) {
	in := Inner{Parameters: map[string][]string{}}
	in.Path, _ = s.Inputs["documentPath"].(string)
	kind, _ := s.Inputs["documentType"].(string)

	switch {
	case s.Action == ActionRemoteDocument:
		source, err := s.Download(find)
		if err != nil {
			return in, err
		}
		if source.Git != nil && source.Git.Path == "" {
			return in, s.inputError("sourceInfo", "path is required: the document's file in the repository")
		}
		in.Path = source.Info["name"]
		if !source.Carried() {
			in.Source = &source
			in.Local = true
		}
	case strings.EqualFold(kind, "LocalPath"):
		in.Local = true
	case !strings.EqualFold(kind, sourceDocument):
		return in, s.inputError("documentType", "expected %s or LocalPath", sourceDocument)
	}
	if in.Path == "" && in.Source == nil {
		return in, s.inputError("documentPath", "a document name or path is required")
	}

	parameters, err := mapInput(s.Inputs["documentParameters"])
	if err != nil {
		return in, s.inputError("documentParameters", "%w", err)
	}
	for name, v := range parameters {
		in.Parameters[name] = parameterTexts(v)
	}

	// The step is resolved, so the nested document must not expand what still looks like a reference.
	if len(storeReferences(parameters)) > 0 {
		in.Parameters[fromStep] = []string{}
	}
	return in, nil
}

func (s *Step) inputError(name, format string, args ...any) error {
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %s: %w", s.Name, name, fmt.Errorf(format, args...))
}

// parameterTexts converts a value to the list of strings that a caller would pass for it.
func parameterTexts(v any) []string {
	list, isList := v.([]any)
	if !isList {
		return []string{asText(v)}
	}

	texts := make([]string, len(list))
	for i, element := range list {
		texts[i] = asText(element)
	}
	return texts
}

// mapInput parses an input given as a map or as text. Authors often write JSON in a YAML
// block, with unquoted {{ name }} references.
func mapInput(v any) (map[string]any, error) {
	if text, ok := v.(string); ok {
		if strings.TrimSpace(text) == "" {
			return nil, nil //nolint:nilnil // an empty map
		}
		tree, _, err := parseTree([]byte(text))
		if err != nil { // {"id": {{ Id }}} is invalid JSON but valid YAML
			tree, _, err = parseYAML([]byte(text))
		}
		if err != nil {
			return nil, err
		}
		v = tree
	}

	if v == nil {
		return nil, nil //nolint:nilnil // an empty map
	}
	m, ok := v.(map[string]any)
	if !ok {
		return nil, fmt.Errorf("expected a map, got %s", kindOf(v))
	}
	return m, nil
}

// NameOf returns NAME or NAME:VERSION from the ARN of a document. Any other text is
// returned unchanged.
func NameOf(reference string) string {
	if arn, name, ok := strings.Cut(reference, ":document/"); ok && strings.HasPrefix(arn, "arn:") {
		return name
	}
	return reference
}
