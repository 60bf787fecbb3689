package runcmd

// This file opens the sealed input of a command. The plaintext exists only in memory: the journal has
// the ciphertext, and a keeper gets its order through a pipe.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"

	"fleet/node/fleet"
	"fleet/node/secrets"
	"fleet/node/spec/folder"
	"fleet/node/system/process"
)

// addInput gives a process the standard input and the variables that were sealed for its command. Call it
// after the secret placeholders in spec.Env were replaced, because no voter has checked the input for any.
func (r *Runner) addInput(ctx context.Context, j *job, spec *process.Spec) error {
	values, hasInput := j.parameters[fleet.InputParameter]
	if !hasInput {
		return nil
	}
	input, err := r.openInput(ctx, j.ticket.Command, values)
	if err != nil {
		return fmt.Errorf("cannot open the sealed input: %w", err)
	}

	spec.Input = input[fleet.StdinName]
	if spec.Input != nil && runtime.GOOS == "windows" {
		return errors.New("--stdin is not available on Windows: pass values with --env")
	}
	delete(input, fleet.StdinName)

	// Most stdin is ordinary data, which a filter such as sort must be able to print.
	j.masking.secrets.Add(folder.CredentialsIn(spec.Input)...)
	j.masking.secrets.Add(slices.Collect(maps.Values(input))...)

	var variables []string
	for _, name := range slices.Sorted(maps.Keys(input)) {
		variables = append(variables, name+"="+string(input[name]))
	}
	spec.Env = mergeEnv(spec.Env, variables, runtime.GOOS)
	return process.CheckCommandEnv(variables)
}

func (r *Runner) openInput(ctx context.Context, command fleet.CommandID, values []string) (secrets.Input, error) {
	sealed, err := fleet.ParseSealedInput(values)
	if err != nil {
		return nil, err
	}
	if r.cfg.InputKey == nil {
		return nil, errors.New("secrets are not available on this host")
	}

	key, err := r.cfg.InputKey(ctx, command)
	if err != nil {
		return nil, err
	}
	return secrets.DecryptInput(sealed, key)
}
