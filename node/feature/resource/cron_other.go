//go:build !linux

package resource

import (
	"context"
	"errors"

	"fleet/node/feature/resource/converge"
)

func (*Part) ensureCron(context.Context, *converge.Step) error {
	return errors.New("fleet:cron is supported only on Linux")
}
