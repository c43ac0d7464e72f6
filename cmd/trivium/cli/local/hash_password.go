package local

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// The formats of hash-password.
const (
	formatBcrypt = "bcrypt"
	formatRabbit = "rabbitmq-sha256"
)

func hashCommand() *cobra.Command {
	var form string
	cmd := &cobra.Command{
		Use:   "hash-password",
		Short: "Hash a password for admin.password_hash or a definitions file",
		Long: "Hash a password for admin.password_hash or a definitions file. The password is read from the\n" +
			"terminal or from the first line of standard input.\n" +
			"\n" +
			"SCRAM keys cannot be derived from a hash, so a user defined by a hash cannot log in with SCRAM.",
		Args: command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if form != formatBcrypt && form != formatRabbit {
				return apiclient.UsageError{Err: fmt.Errorf("format %q is not one of %s, %s", form, formatBcrypt, formatRabbit)}
			}

			password, err := command.ReadPassword(cmd.InOrStdin(), cmd.ErrOrStderr())
			if err != nil {
				return err
			}

			text, err := hashPassword(form, password)
			if err != nil {
				return apiclient.UsageError{Err: err}
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), text)
			return err
		},
	}
	cmd.Flags().StringVar(&form, "format", formatBcrypt, formatBcrypt+"|"+formatRabbit)
	return cmd
}

// hashPassword returns the hash of password in the text form that auth.ParseHash reads.
func hashPassword(format, password string) (string, error) {
	h, err := auth.HashPassword(password) // also validates the password
	if err != nil {
		return "", err
	}
	if format == formatRabbit {
		h = auth.SaltedHash(password)
	}
	text := auth.FormatHash(h)
	if again, err := auth.ParseHash(text, kernel.HashNone); err != nil || !auth.CheckPassword(again, password) {
		return "", fmt.Errorf("the generated hash does not match the password: %w", err)
	}
	return text, nil
}
