package resource

import (
	"context"
	"errors"
)

func ensureFile(context.Context, *step) error { return errors.New("not implemented") }
