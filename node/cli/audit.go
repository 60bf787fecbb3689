package cli

import "github.com/urfave/cli/v2"

func (e *env) auditCommand() *cli.Command { return &cli.Command{Name: "audit", Hidden: true} }
