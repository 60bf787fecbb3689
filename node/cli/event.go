package cli

import "github.com/urfave/cli/v2"

func (e *env) eventCommand() *cli.Command { return &cli.Command{Name: "event", Hidden: true} }
