package cli

import "github.com/urfave/cli/v2"

func (e *env) notifyCommand() *cli.Command { return &cli.Command{Name: "notify", Hidden: true} }
