package resource

import (
	"context"
	"errors"
)

func ensureDomain(context.Context, *step) error { return errors.New("not implemented") }
