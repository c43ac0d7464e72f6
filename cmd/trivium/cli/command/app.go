// Package command has what the commands of the command line share: the login and the choice of a node, profiles, the
// types of flags and arguments, tables and other output, and the questions before a change discards messages.
package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// Environment variables that provide defaults for the common flags.
const (
	envToken   = "TRIVIUM_TOKEN"
	EnvProfile = "TRIVIUM_PROFILE"

	envPasswordFile = "TRIVIUM_PASSWORD_FILE"
)

const (
	defaultURL    = "http://127.0.0.1:15672"
	DefaultUser   = "guest"
	DefaultTenant = "/"
)

// App holds the common flags and the standard streams of the API commands.
type App struct {
	Login
	url, Format string
	In          io.Reader
	Out, ErrOut io.Writer
	List        listOptions
	MayAsk      bool // the command runs at a terminal, and without --yes or --dry-run

	// Set by resolveFlags.
	local                      LocalNode
	host                       string // of url
	addressAdvice, loginAdvice string // see apiclient.Client
}

// NewApp returns an App whose commands read secrets and answers from in, and write their results to out.
func NewApp(in io.Reader, out io.Writer) *App {
	return &App{In: in, Out: out, ErrOut: os.Stderr}
}

// AddAPIFlags gives cmd the flags common to all API commands, and each of its subcommands those of the change that it makes.
func (a *App) AddAPIFlags(cmd *cobra.Command) {
	a.flags(cmd)
	for _, sub := range cmd.Commands() {
		path := cmd.Name() + " " + sub.Name()
		if Changes[path].discards {
			addDiscardFlags(sub, Changes[path])
		}
		if Changes[path].discards || slices.Contains(guardedCommands, path) {
			AddYesFlag(sub)
		}
		if slices.Contains(replacingCommands, path) {
			sub.Flags().Bool(createOnlyFlag, false, "fail if it exists already, and change nothing")
		}
	}
}

// AddYesFlag gives cmd the flag --yes, which turns its questions off.
func AddYesFlag(cmd *cobra.Command) {
	cmd.Flags().Bool("yes", false, "do not ask before discarding messages")
}

// flags adds the flags common to all API commands.
func (a *App) flags(cmd *cobra.Command) {
	cmd.PersistentPreRunE = RefuseIgnoredFlags

	f := cmd.PersistentFlags()
	f.StringVar(&a.url, "url", "", "`URL` of the node's HTTP listener (default $"+apiclient.EnvURL+", the local node's, or "+defaultURL+")")
	f.StringVar(&a.User, "user", "", "user `name` (default $"+apiclient.EnvUser+", the local node's admin.user, or "+DefaultUser+")")
	f.StringVar(&a.Password, "password", "", "password (default $"+apiclient.EnvPassword+" or guest)")
	a.Register(f)
	f.StringVar(&a.CaFile, "ca-file", "", "PEM `file` with the CA certificate that verifies the node")
	f.StringVarP(&a.Tenant, "tenant", "t", "", "tenant (default "+DefaultTenant+"; list commands default to all tenants)")
	f.StringVarP(&a.Format, "output", "o", "table", "output `format`: table, json or yaml; for lists also wide or name")
}

// Noun returns a command that only groups subcommands.
func Noun(use, short string, subcommands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return Usagef("%s: unknown command %q; %s", cmd.CommandPath(), args[0], suggestCommand(cmd, args))
			}
			return Usagef("%s: missing subcommand; see --help", cmd.CommandPath())
		},
	}
	cmd.AddCommand(subcommands...)
	return cmd
}

// WithRabbitMQForms lets cmd answer to the names that RabbitMQ's tools have for it, and says so in its help.
func WithRabbitMQForms(cmd *cobra.Command, aliases ...string) *cobra.Command {
	cmd.Aliases = aliases
	cmd.Long = fmt.Sprintf("%s\nRabbitMQ's form works too: %s.", cmp.Or(cmd.Long, cmd.Short+"."), strings.Join(aliases, " or "))
	return cmd
}

// Verb returns an API command that takes minArgs to maxArgs arguments.
func (a *App) Verb(use, short string, minArgs, maxArgs int, run func(c *Client, args []string) error) *cobra.Command {
	return &cobra.Command{
		Use:   use,
		Short: short,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < minArgs || len(args) > maxArgs {
				return WrongArguments(cmd)
			}
			return checkNames(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.NewClient(cmd.Context())
			if err != nil {
				return err
			}

			c.CreateOnly = IsOn(cmd, createOnlyFlag)
			a.ErrOut = cmd.ErrOrStderr()
			a.MayAsk = !IsOn(cmd, "yes") && !IsOn(cmd, "dry-run") && IsTerminal(a.In) && IsTerminal(a.ErrOut)
			declared, isChange := Changes[CommandPath(cmd)]
			isCountingDryRun := declared.discards && !declared.hasOwnDryRun
			if isChange && (!IsOn(cmd, "dry-run") || isCountingDryRun) {
				return a.runChange(cmd, c, args, run)
			}
			return run(c, args)
		},
	}
}

// resolveFlags fills unset flags from a profile and the environment, and validates them.
func (a *App) resolveFlags(ctx context.Context) error {
	switch a.Format {
	case "table", "json", "yaml":
	default:
		return Usagef("--output must be table, json or yaml, not %q", a.Format)
	}

	hasCAFlag := a.CaFile != ""
	p, err := ChooseProfile(a.Profile, a.url != "")
	if err != nil {
		return err
	}
	if err := a.resolveURL(ctx, p); err != nil {
		return err
	}
	u, err := parseURL(a.url)
	if err != nil {
		return err
	}

	if hasCAFlag && u.Scheme == "http" {
		return Usagef("--ca-file has no effect, because %s does not use TLS", a.url)
	}

	a.host = u.Hostname()
	if err := a.Complete(p, a.local, a.host); err != nil {
		return err
	}
	if a.List.OnlyNames { // the command that gets these names looks them up in the selected tenant
		a.Tenant = a.SelectedTenant().VHost
	}

	a.User = cmp.Or(a.User, DefaultUser)
	if a.User == DefaultUser && a.Password == "" {
		a.Password = DefaultUser // the default password of guest
	}
	return nil
}

// resolveURL chooses the node of the command, and what to advise if it cannot be used. p may be nil.
func (a *App) resolveURL(ctx context.Context, p *Profile) (err error) {
	a.local = LoadLocalNode(&config.Flags{})
	switch {
	case p != nil:
		a.CaFile = cmp.Or(a.CaFile, p.CAFile)
		a.addressAdvice = p.addressAdvice()
		if a.url == "" {
			a.url, err = p.chooseURL(ctx, a.local, a.CaFile)
		}
		return err
	case a.url != "" || os.Getenv(apiclient.EnvURL) != "":
		a.addressAdvice = UnusedProfileAdvice(a.url != "")
		a.url = cmp.Or(a.url, os.Getenv(apiclient.EnvURL))
	default:
		a.local = FindLocalNode(&config.Flags{}, PackagedDir)
		a.addressAdvice = a.local.Advice
		a.url = cmp.Or(a.local.Url(), defaultURL)
	}

	a.loginAdvice = a.addressAdvice
	return nil
}

// parseURL validates the value of --url.
func parseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil, Usagef("--url %q is not an http:// or https:// URL", text)
	}
	if u.User != nil {
		return nil, apiclient.UsageError{Err: errors.New("--url must not contain credentials; use --user or " + apiclient.EnvUser)}
	}
	return u, nil
}
