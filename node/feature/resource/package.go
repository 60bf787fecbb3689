package resource

import (
	"context"
	"errors"
)

func ensurePackage(context.Context, *step) error { return errors.New("not implemented") }
