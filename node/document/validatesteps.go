package document

// This file validates the steps of a command with its parameters filled in, and adds up their
// timeouts. A step can run another document, whose steps are then validated too.
//
// Every reference to a document or stored parameter goes through a Find function. Bind relies on
// that: its Find records each lookup, and so learns what the command must include.

import (
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
)

// ExecutionSeconds returns the sum of the step timeouts for these parameters. It performs the
// same validation as Resolve, including on embedded documents.
func ExecutionSeconds(d *Document, parameters map[string][]string) (int, error) {
	return validateSteps(d, parameters, CarriedBy(parameters), topLevel)
}

// MinExecutionSeconds is the timeout of a command whose ExecutionSeconds are 0, because preconditions
// skip all of its steps. Hosts still receive it, and report the skipped steps.
const MinExecutionSeconds = int(MinTimeout / time.Second)

// topLevel is the nesting depth of a command's own document.
const topLevel = 0

// validateSteps resolves and validates a document at a nesting depth, and returns the sum of its timeouts.
func validateSteps(d *Document, parameters map[string][]string, find Find, depth int) (totalSeconds int, err error) {
	steps, _, err := Resolve(d, parameters, find)
	if err != nil {
		return 0, err
	}

	for i := range steps {
		s := &steps[i]
		if !slices.ContainsFunc(platforms, s.appliesTo) {
			continue // the precondition is false on every platform
		}
		seconds, err := s.validate(find, depth)
		if err != nil {
			return 0, err
		}
		totalSeconds += seconds
	}
	return totalSeconds, nil
}

// appliesTo reports whether the step's precondition is met on a platform.
func (s *Step) appliesTo(platform string) bool {
	met, _ := s.Precondition.Met(platform)
	return met
}

// validate checks a resolved step, and returns its timeout, or that of the document that it runs.
func (s *Step) validate(find Find, depth int) (seconds int, _ error) {
	if s.needsUpgrade {
		_, _ = find(NeedsUpgrade, "") // not a lookup: this makes Bind add the NeedsUpgrade marker
	}
	if err := s.checkResource(); err != nil {
		return 0, fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %v", s.Name, err)
	}
	ownTimeout, err := s.Timeout()
	if err != nil {
		return 0, err
	}

	if s.downloads() {
		if err := s.validateDownload(find); err != nil {
			return 0, err
		}
	}
	if s.runsDocument() {
		inner, err := s.Document(find)
		if err != nil {
			return 0, err
		}
		if !inner.Local { // a local file can only be read at run time
			return s.validateStoredDocument(inner, find, depth+1)
		}
	}
	return int(ownTimeout.Seconds()), nil
}

// validateDownload checks the source of a download. If that is a stored document, it must exist.
func (s *Step) validateDownload(find Find) error {
	source, err := s.Download(find)
	if err != nil {
		return err
	}
	if !source.Carried() {
		return nil
	}
	if _, err := find(Documents, source.Info["name"]); err != nil {
		return fmt.Errorf("step %s: %w", s.Name, err)
	}
	return nil
}

// validateStoredDocument checks the stored document that the step runs, which is nested at depth.
// It returns the sum of that document's timeouts.
func (s *Step) validateStoredDocument(inner Inner, find Find, depth int) (int, error) {
	content, err := find(Documents, inner.Path)
	if err != nil {
		return 0, fmt.Errorf("step %s: %w", s.Name, err)
	}
	seconds, err := validateNested(content, inner.Parameters, find, depth)
	if err != nil {
		return 0, fmt.Errorf("step %s runs document %s: %w", s.Name, clip(inner.Path), err)
	}
	return seconds, nil
}

// validateNested is validateSteps for the text of a document that a step runs.
func validateNested(content []byte, parameters map[string][]string, find Find, depth int) (int, error) {
	if depth > MaxNesting {
		return 0, fleet.CodeErrorf(fleet.Invalid, codeContent, "documents are nested more than %d levels deep", MaxNesting)
	}
	d, err := Parse(content)
	if err != nil {
		return 0, err
	}
	if err := RefuseHostMarkers(d, parameters); err != nil {
		return 0, err
	}
	return validateSteps(d, parameters, find, depth)
}
