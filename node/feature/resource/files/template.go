package files

// Rendering a template without letting its values refer to secrets.

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"fleet/node/document"
	"fleet/node/lib/hosttemplate"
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
	step := h.file.step.Step
	rendered, err := hosttemplate.RenderItem(ctx, name, h.tag.add(text), h, h.tag.addToValues(step.Parameters), step.Item)
	if err != nil {
		return "", errors.New(strings.ReplaceAll(err.Error(), string(h.tag), ""))
	}
	return h.tag.remove(rendered)
}
