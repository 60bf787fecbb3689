package files

// The content of files: inputs, sources, templates and secrets.
//
// The text of a step has a placeholder (document.SecretMark) for each secret. A template is executed
// with those placeholders, and the values are filled in afterward. A second, masked copy is made for
// diffs, with lines such as "password = (secret /db/password)".

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/lazyregexp"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/node/spec/verdict"
)

// content is what a step writes.
type content struct {
	bytes      []byte // nil if the step sets none
	masked     string // has as many lines as bytes, with names in place of secrets
	secret     bool
	executable bool
}

// isTemplate reports whether the step's content is a template. Only such a step is given the
// document's parameters.
func (s *fileStep) isTemplate() bool { return s.step.Step.Parameters != nil }

// sources returns the files that the input source names.
func (s *fileStep) sources() ([]document.SourceFile, error) {
	if len(s.step.Step.Sources) == 0 {
		return nil, fmt.Errorf("input source: %.200q was not stored with the document; put it beside the document, and use fleet apply or fleet document put", s.step.Step.SourcePath())
	}
	return s.step.Step.Sources, nil
}

// inputContent returns the content in an input, or in the input source.
func (s *fileStep) inputContent(ctx context.Context, input string) (content, error) {
	text, isText := s.step.Step.Inputs[input].(string)
	switch source := s.step.Step.SourcePath(); {
	case !isText && s.step.Step.Inputs[input] != nil:
		return content{}, fmt.Errorf("input %s: expected text; put it in quotes", input)
	case isText && source != "":
		return content{}, fmt.Errorf("set only one of the inputs %s and source", input)
	case isText:
		return s.render(ctx, input, text)
	case source == "":
		return content{}, nil
	}

	sources, err := s.sources()
	if err != nil {
		return content{}, err
	}
	if sources[0].Type == document.SourceDirectory {
		return content{}, errors.New("input source is a directory; use the action fleet:tree")
	}
	if s.isTemplate() && !sources[0].IsText() {
		return content{}, errors.New("input source: a template must be UTF-8 text")
	}
	return s.sourceContent(ctx, sources[0])
}

// sourceContent returns a source file byte for byte, unless it is a template.
func (s *fileStep) sourceContent(ctx context.Context, f document.SourceFile) (c content, err error) {
	c = content{bytes: append([]byte{}, f.Content...), masked: f.Content}
	if s.isTemplate() && f.IsText() {
		c, err = s.render(ctx, path.Join(s.step.Step.SourcePath(), f.Path), f.Content)
	}
	c.executable = f.Type == document.SourceExecutable
	return c, err
}

// render executes text if it is a template, and fills in its secrets. All passes of a step get
// the same result.
func (s *fileStep) render(ctx context.Context, name, text string) (c content, err error) {
	if c, known := s.rendered[name]; known {
		return c, nil
	}

	// The result may use the secrets whose placeholders are in the text or in the document's
	// parameters, and those that the template looks up with templateHost.Parameter.
	host := &templateHost{file: s, permitted: text}
	if s.isTemplate() {
		host.permitted += fmt.Sprint(s.step.Step.Parameters)
		if text, err = host.execute(ctx, name, text); err != nil {
			return c, err
		}
	}

	// The masked copy comes first, because this pass also checks that each secret is permitted.
	masked, err := s.maskPlaceholders(ctx, text, host.permitted)
	if err != nil {
		return c, err
	}

	if text, c.secret, err = s.step.OpenSecrets(ctx, text); err != nil {
		return c, err
	}
	c.bytes = append([]byte{}, text...) // not nil, even if text is empty
	c.masked = masked
	s.rendered[name] = c
	return c, nil
}

// maskPlaceholders replaces each placeholder in text with "(secret NAME)", once for each line of the
// secret, and adds the values to s.tx.secrets. It fails if a placeholder does not occur in permitted.
func (s *fileStep) maskPlaceholders(ctx context.Context, text, permitted string) (string, error) {
	masked, _, err := document.OpenSecrets([]string{text}, func(name string, version uint32) (string, error) {
		mark := document.SecretMark(name, version)
		if !strings.Contains(permitted, mark) {
			return "", errImitatedSecret
		}
		value, _, err := s.step.OpenSecrets(ctx, mark)
		s.tx.secrets = append(s.tx.secrets, value)
		return anyLine.ReplaceAllStringFunc(value, func(string) string { return "(secret " + name + ")" }), err
	})
	if err != nil {
		return "", err
	}
	return masked[0], nil
}

var anyLine = lazyregexp.New(`[^\n]+`)

// Values are the sources of the values in templates.
type Values struct {
	Record    func(ctx context.Context, command fleet.CommandID) (*rpc.OwnRecord, error)
	Table     func(ctx context.Context, name string) ([]map[string]string, error)
	Parameter func(ctx context.Context, name, selector string) (*paramstore.Version, error)
	Groups    func(ctx context.Context, command fleet.CommandID) ([]hosttemplate.Group, error)

	NoteRead func(command fleet.CommandID, read verdict.Read) // is told of each result of Parameter; may be nil
}

// templateHost implements hosttemplate.Host.
type templateHost struct {
	file      *fileStep
	permitted string // contains the placeholder of each secret that the template may use
	tag       markTag
}

// Record returns the host's name and labels, which are fetched once for each transaction.
func (h *templateHost) Record(ctx context.Context) (name string, labels map[string]string, err error) {
	tx := h.file.tx
	if tx.record == nil {
		tx.record, err = tx.actions.Values.Record(ctx, h.file.step.Command)
		if err != nil {
			return "", nil, err
		}
	}
	return tx.record.Name, tx.record.Labels, nil
}

func (h *templateHost) Addresses() (all []string, err error) {
	addresses, err := net.InterfaceAddrs()
	for _, a := range addresses {
		if ip, ok := a.(*net.IPNet); ok && ip.IP.IsGlobalUnicast() {
			all = append(all, ip.IP.String())
		}
	}
	slices.Sort(all)

	// The address that fleet uses comes first.
	if own, _, _ := net.SplitHostPort(h.file.step.Host.Address()); net.ParseIP(own) != nil {
		all = append([]string{own}, slices.DeleteFunc(all, func(a string) bool { return a == own })...)
	}
	return all, err
}

func (h *templateHost) Inventory(ctx context.Context, table string) ([]map[string]string, error) {
	return h.file.tx.actions.Values.Table(ctx, table)
}

// Groups returns the hosts that the template lists, and warns of those whose address it does not get.
func (h *templateHost) Groups(ctx context.Context) ([]hosttemplate.Group, error) {
	groups, err := h.file.tx.actions.Values.Groups(ctx, h.file.step.Command)

	warned := map[string]bool{}
	for _, group := range groups {
		for _, m := range group.WithOnlyIPs().Members {
			if m.Address == hosttemplate.NoAddress && !warned[m.Name] {
				warned[m.Name] = true
				fmt.Fprintf(h.file.step.Stderr, "warning: %s is listed as %s, because it has announced an invalid address; check whether it is compromised\n",
					m.Name, hosttemplate.NoAddress)
			}
		}
	}
	return groups, err
}

// Parameter returns the value of NAME or NAME:SELECTOR. For a secret, it returns a placeholder
// instead, and permits its use.
func (h *templateHost) Parameter(ctx context.Context, name string) (string, error) {
	name, selector, _ := strings.Cut(name, ":")
	values := h.file.tx.actions.Values
	v, err := values.Parameter(ctx, name, selector)
	if err != nil {
		return "", err
	}
	if values.NoteRead != nil {
		values.NoteRead(h.file.step.Command, verdict.ReadOf(v, selector))
	}

	if v.Attributes[definition.ParameterType] != definition.TypeSecureString {
		return v.Content, nil
	}

	mark := document.SecretMark(v.Name, v.Version)
	if !strings.Contains(h.permitted, mark) {
		h.permitted += mark
	}
	return h.tag.add(mark), nil
}
