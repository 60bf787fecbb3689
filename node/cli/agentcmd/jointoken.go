package agentcmd

import (
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/savedtext"
)

// maxTokenLikePath tells a file whose name merely starts like a token from a token that was passed
// in place of a file name, which is longer.
const maxTokenLikePath = 100

// Token reads the join token from the file at path, or else from FLEET_TOKEN or a prompt. It never
// accepts one on the command line. With an activation ID, it reads the activation code instead.
func Token(env *cmdenv.Env, path, activationID string) (identity.JoinToken, error) {
	text := env.Getenv("FLEET_TOKEN")
	switch {
	case identity.IsJoinToken(path) && len(path) > maxTokenLikePath:
		return identity.JoinToken{}, cmdenv.Usagef("--token-file takes the name of a file, not the token").
			WithHint("run fleet join without it and paste the token at the prompt, or set FLEET_TOKEN")
	case path != "":
		b, err := env.ReadEncoded(path, identity.MaxJoinToken)
		if err == nil {
			b, err = savedtext.Decode(b)
		}
		if err != nil {
			return identity.JoinToken{}, fleet.Errorf(fleet.Invalid, "--token-file: %w", err)
		}
		text = string(b)
	case text == "" && env.InTTY:
		return promptToken(env, activationID)
	}
	return parseToken(text, activationID)
}

// promptToken prompts for a join token. If the pasted token spans several lines, it reads them
// all, so that the shell does not run the rest as commands.
func promptToken(env *cmdenv.Env, activationID string) (identity.JoinToken, error) {
	text := ""
	blanks := 0 // only two blank lines in a row end the input, because a pasted CRLF adds one
	prompt := "Token: "
	for {
		line, err := env.Secret(prompt)
		if err != nil {
			return identity.JoinToken{}, err
		}

		text += string(line)
		if len(line) == 0 {
			blanks++
		} else {
			blanks = 0
		}

		token, err := parseToken(text, activationID)
		if err == nil {
			return token, nil
		}

		// Ask for more only if the text could be the first part of a token.
		startsLikeCode := activationID != "" && identity.IsActivationCode(text)
		mayBePartial := identity.IsJoinToken(text) || startsLikeCode
		endOfInput := blanks == 2 || len(text) > identity.MaxJoinToken
		if !mayBePartial || endOfInput {
			return token, err
		}
		prompt = "Rest of the token (Enter twice to stop): "
	}
}

// parseToken accepts a token that mail or chat has wrapped or quoted.
func parseToken(text, activationID string) (identity.JoinToken, error) {
	text = strings.Join(strings.Fields(text), "")
	text = strings.Trim(text, "\"'`")
	if text == "" {
		return identity.JoinToken{}, cmdenv.Usagef("no join token given").
			WithHint("use --token-file FILE or FLEET_TOKEN; an operator can create one with: fleet activation create")
	}

	if activationID != "" {
		return identity.ParseActivationCode(activationID, text)
	}
	if identity.IsActivationCode(text) {
		return identity.JoinToken{}, cmdenv.Usagef("an activation code requires --activation-id")
	}
	return identity.ParseJoinToken(text)
}
