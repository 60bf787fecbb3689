package document

import "errors"

// Check validates a caller's values; an empty list selects the default. Values that may refer
// to stored parameters are checked only by Bind.
func (p Parameter) Check(values []string) error {
	switch {
	case len(values) == 0 && p.Default == nil:
		return errors.New("a value is required")
	case len(values) == 0, p.Interpolation == WithStored:
		return nil
	}
	v, err := p.parseValues(values)
	if err != nil {
		return err
	}
	return p.checkLimits(v)
}

// DefaultValues returns the default as the values that a caller would pass.
func (p Parameter) DefaultValues() []string {
	list, ok := p.Default.([]any)
	if !ok && p.Default != nil {
		list = []any{p.Default}
	}
	values := make([]string, len(list))
	for i, v := range list {
		values[i] = asText(v)
	}
	return values
}
