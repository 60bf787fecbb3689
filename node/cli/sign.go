package cli

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/credentials"
)

// signatureSuffix names the signature that lies beside a file.
const signatureSuffix = ".sig"

// signCommand and verifyCommand vouch for files by an operator's key: the
// checksums of a release, above all. They need no fleet that answers.
func (e *env) signCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "sign", Usage: "vouch for a file with an operator's key", ArgsUsage: "FILE",
		Description: `Writes FILE.sig, which names FILE by its SHA-256 and the operator by key.
No host is asked. "fleet debug verify" checks it.

Example:
  fleet debug sign dist/SHA256SUMS

Exit codes: 0 done, 1 it failed, 64 usage`,
		Flags: flags([]cli.Flag{
			&cli.StringFlag{Name: "signature", Usage: "write the signature to `FILE` (default: the signed file's name and .sig)"},
		}, clientFlags()),
	}, 1, 1, e.sign)
}

func (e *env) verifyCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "verify", Usage: "check a file that an operator vouched for", ArgsUsage: "FILE",
		Description: `Compares FILE with FILE.sig and the key that made it with the one that --key
names, or else with the key of the credential here. No host is asked.

Example:
  fleet debug verify SHA256SUMS --key ed25519:zH0...

Exit codes: 0 it is what the operator signed, 1 it is not, 64 usage`,
		Flags: flags([]cli.Flag{
			&cli.StringFlag{Name: "signature", Usage: "`FILE` with the signature (default: the signed file's name and .sig)"},
			&cli.StringFlag{Name: "key", Usage: "`KEY` of the operator, as \"fleet operator ls\" and \"fleet whoami\" show it"},
		}, clientFlags()),
	}, 1, 1, e.verify)
}

func (e *env) sign(c *cli.Context) error {
	path := c.Args().First()
	cred, _, err := e.credential(c)
	if err != nil {
		return err
	}
	to := firstOf(c.String("signature"), path+signatureSuffix)
	if err := credentials.SignFile(cred, path, to, e.now()); err != nil {
		return err
	}
	fmt.Fprintf(e.out, "%s  signed by %s, %s\n", to, cred.Operator, cred.Key.Public().Text())
	return nil
}

func (e *env) verify(c *cli.Context) error {
	path := c.Args().First()
	want, err := e.signer(c)
	if err != nil {
		return err
	}
	e.sent = true // what is wrong from here on is wrong with the files
	s, err := credentials.VerifyFile(want, path, firstOf(c.String("signature"), path+signatureSuffix))
	if err != nil {
		return err
	}
	fmt.Fprintf(e.out, "%s  signed by %s at %s\n", escapeCell(path), s.Operator, time.Unix(s.Made, 0).UTC().Format(time.RFC3339))
	return nil
}

// signer is the key whose signature counts: as --key says, else one's own.
func (e *env) signer(c *cli.Context) (fleet.PublicKey, error) {
	if text := c.String("key"); text != "" {
		return fleet.ParsePublicKey(text)
	}
	cred, _, err := e.credential(c)
	if err != nil {
		return fleet.PublicKey{}, usagef("whose signature counts? There is no credential here").WithHint("--key KEY")
	}
	return cred.Key.Public(), nil
}

func readCapped(path string, limit int64) ([]byte, error) { return credentials.ReadFile(path, limit) }
