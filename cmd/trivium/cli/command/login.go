package command

import (
	"cmp"
	"fmt"
	"os"

	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// Login holds the flags for credentials, tenant, CA and profile, which all client commands share.
type Login struct {
	User, Password, passwordFile, Token string
	CaFile, Tenant                      string
	Profile                             string
}

// Register adds the flags that have the same meaning for all commands.
func (l *Login) Register(f *pflag.FlagSet) {
	f.StringVar(&l.passwordFile, "password-file", "", "`file` whose first line is the password (default $"+envPasswordFile+")")
	f.StringVar(&l.Token, "token", "",
		"access `token` to log in with (default $"+envToken+", unless --user or a password is given)")
	f.StringVar(&l.Profile, "profile", "",
		"connection `profile` (default $"+EnvProfile+", or the current one unless an address is given)")
}

// Complete fills in the values that no flag has set: first from the profile p, which may be nil, then from the
// environment, and last from the local node's administrator if host is that node.
func (l *Login) Complete(p *Profile, local LocalNode, host string) (err error) {
	if l.Password != "" && l.passwordFile != "" {
		return Usagef("give either --password or --password-file")
	}
	if l.Token != "" && l.Password+l.passwordFile != "" {
		return Usagef("give either --token or a password")
	}
	if p != nil {
		l.applyProfile(p)
	}

	if !l.HasCredentials() {
		l.Token = os.Getenv(envToken)
	}
	l.User = cmp.Or(l.User, os.Getenv(apiclient.EnvUser))
	if l.Password == "" && l.passwordFile == "" {
		l.Password, l.passwordFile = os.Getenv(apiclient.EnvPassword), os.Getenv(envPasswordFile)
	}
	if l.Password == "" && l.passwordFile != "" {
		if l.Password, err = config.ReadSecret(l.passwordFile); err != nil {
			return apiclient.UsageError{Err: fmt.Errorf("read the password: %w", err)}
		}
	}

	if admin, secret := local.administrator(host); l.Password == "" && (l.User == "" || l.User == admin) {
		l.User, l.Password = admin, secret
	}
	return nil
}

// HasCredentials reports whether a user, a password or a token is set.
func (l *Login) HasCredentials() bool { return l.User+l.Password+l.passwordFile+l.Token != "" }

// applyProfile copies from p the values that no flag has set. The profile's password is used only for the profile's own
// user.
func (l *Login) applyProfile(p *Profile) {
	l.Tenant = cmp.Or(l.Tenant, p.Tenant)
	if !l.HasCredentials() {
		l.Token = p.Token
	}
	l.User = cmp.Or(l.User, p.User)
	if l.User == p.User && l.Password+l.passwordFile == "" {
		l.Password, l.passwordFile = p.Password, p.PasswordFile
	}
}
