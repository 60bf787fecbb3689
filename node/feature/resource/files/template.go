package files

// Rendering a template without letting its values refer to secrets.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

var errImitatedSecret = errors.New("a value in the template imitates a reference to a secret")

// A markTag distinguishes the genuine secret placeholders of one rendering.
//
// A plain parameter or an inventory row can contain the text of a placeholder, or pieces that the
// template joins into one. The author of such a value could move a secret to another place in
// the file. So genuine placeholders carry a random tag while the template runs.
type markTag string

func newMarkTag() markTag { return markTag("#" + rand.Text()) }

// add tags the placeholders in a text.
func (t markTag) add(text string) string {
	return document.ReplaceSecretMarks(text, func(mark string) string {
		return document.SecretMarkPrefix + string(t) + strings.TrimPrefix(mark, document.SecretMarkPrefix)
	})
}

// addToValue tags the placeholders in the value of a document's parameter.
func (t markTag) addToValue(value any) any {
	switch v := value.(type) {
	case string:
		return t.add(v)
	case []any:
		tagged := make([]any, len(v))
		for i, element := range v {
			tagged[i] = t.addToValue(element)
		}
		return tagged
	case map[string]any:
		return t.addToValues(v)
	}
	return value
}

func (t markTag) addToValues(values map[string]any) map[string]any {
	tagged := make(map[string]any, len(values))
	for name, value := range values {
		tagged[name] = t.addToValue(value)
	}
	return tagged
}

// remove is the inverse of add. It fails if the text has a placeholder without the tag.
func (t markTag) remove(text string) (string, error) {
	if document.HasSecretMark([]byte(text)) {
		return "", errImitatedSecret
	}
	return strings.ReplaceAll(text, document.SecretMarkPrefix+string(t), document.SecretMarkPrefix), nil
}

// execute renders a template. The result has placeholders for its secrets.
func (h *templateHost) execute(ctx context.Context, name, text string) (string, error) {
	h.tag = newMarkTag()
	h.text = text
	step := h.file.step.Step
	rendered, err := hosttemplate.RenderItem(ctx, name, h.tag.add(text), h, h.tag.addToValues(step.Parameters), step.Item)
	if err != nil {
		return "", errors.New(strings.ReplaceAll(err.Error(), string(h.tag), ""))
	}
	return h.tag.remove(rendered)
}

// checkReadsWereSeen fails if the voters may not have compared the template's calls of param with the
// roles of its sender. Below entry.Level8, they cannot parse a template that calls a new function.
func (h *templateHost) checkReadsWereSeen(ctx context.Context) error {
	if h.readsSeen || !hosttemplate.UsesNewFunctions(h.text) {
		h.readsSeen = true
		return nil
	}

	// An agent that has just started learns the level from its first heartbeat.
	level := h.file.tx.actions.Values.Level
	for level() == 0 {
		if !sleep.For(ctx, time.Second) {
			return errors.New("cannot get the feature level from the voters")
		}
	}
	if level() < entry.Level8 {
		return fmt.Errorf("a template that calls param beside default or atLeast requires feature level %d; upgrade the voters", entry.Level8)
	}
	h.readsSeen = true
	return nil
}
