package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/cmd/trivium/pubsub"
	"github.com/trivium-mq/trivium/storage/textfile"
)

// Profile holds the addresses of a cluster and a login.
type Profile struct {
	name string // set by ProfileFile.find

	URL string `yaml:"url"` // one or more, separated by commas
	// These default to the host of the chosen URL and the protocol's standard port.
	AMQP  string `yaml:"amqp,omitempty"`
	MQTT  string `yaml:"mqtt,omitempty"`
	Kafka string `yaml:"kafka,omitempty"`
	TLS   bool   `yaml:"tls,omitempty"` // applies to AMQP, MQTT and Kafka

	User         string `yaml:"user,omitempty"`
	Password     string `yaml:"password,omitempty"`
	PasswordFile string `yaml:"password_file,omitempty"`
	Token        string `yaml:"token,omitempty"`
	CAFile       string `yaml:"ca_file,omitempty"`
	Tenant       string `yaml:"tenant,omitempty"`
}

// Address returns where pub and sub connect with a protocol.
func (p *Profile) Address(ctx context.Context, protocol string, secure bool, caFile string) (string, error) {
	own := map[string]string{pubsub.AMQP: p.AMQP, pubsub.AMQP10: p.AMQP, pubsub.MQTT: p.MQTT, pubsub.Kafka: p.Kafka}[protocol]
	if own != "" {
		return own, nil
	}

	chosen, err := p.chooseURL(ctx, LoadLocalNode(&config.Flags{}), caFile)
	if err != nil {
		return "", err
	}
	u, err := parseURL(chosen)
	if err != nil {
		return "", err
	}

	if protocol == pubsub.HTTP {
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])), nil
	}
	_, port, _ := net.SplitHostPort(pubsub.DefaultAddress(protocol, secure)) // the caller checks the protocol
	return net.JoinHostPort(u.Hostname(), port), nil
}

// ProfileFile is the content of the user's profiles.yaml.
type ProfileFile struct {
	Current  string              `yaml:"current,omitempty"`
	Profiles map[string]*Profile `yaml:"profiles"`
}

func profilePath() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "trivium", "profiles.yaml"), err
}

// LoadProfiles returns no profiles if there is no file, as in a container without a home directory.
func LoadProfiles() (*ProfileFile, error) {
	f := &ProfileFile{}
	if path, err := profilePath(); err == nil {
		text, err := textfile.Read(path)
		if err == nil {
			err = yaml.Unmarshal(text, f)
		}
		// A command that runs as another user may have inherited a home directory that it cannot read.
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return nil, apiclient.UsageError{Err: fmt.Errorf("read %s: %w", path, err)}
		}
	}

	if f.Profiles == nil {
		f.Profiles = map[string]*Profile{}
	}
	maps.DeleteFunc(f.Profiles, func(_ string, p *Profile) bool { return p == nil })
	return f, nil
}

// Save replaces the file atomically. Only its owner can read it, because it may hold passwords.
func (f *ProfileFile) Save() error {
	path, err := profilePath()
	if err != nil {
		return err
	}
	text, err := yaml.Marshal(f)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	next, err := os.CreateTemp(filepath.Dir(path), "profiles-*")
	if err != nil {
		return err
	}
	defer os.Remove(next.Name())

	_, err = next.Write(text)
	if err := errors.Join(err, next.Close()); err != nil {
		return err
	}
	return os.Rename(next.Name(), path)
}

func (f *ProfileFile) find(name string) (*Profile, error) {
	if p, ok := f.Profiles[name]; ok {
		p.name = name
		return p, nil
	}
	return nil, Usagef("there is no profile %q; see `trivium profile list`", name)
}

// ChooseProfile returns the profile that --profile or the environment names, else the current profile, or nil. If a
// flag or the environment gives an address, the current profile is not used, so that its credentials are not sent to
// another cluster.
func ChooseProfile(name string, hasAddress bool) (*Profile, error) {
	name = cmp.Or(name, os.Getenv(EnvProfile))
	if name == "" && (hasAddress || os.Getenv(apiclient.EnvURL) != "") {
		return nil, nil
	}

	f, err := LoadProfiles()
	if err != nil || cmp.Or(name, f.Current) == "" {
		return nil, err
	}
	return f.find(cmp.Or(name, f.Current))
}

// ProfileCommand returns `trivium profile`, which edits the saved addresses and logins.
func ProfileCommand() *cobra.Command {
	use := editProfiles("use NAME", `Make a profile the current one; "" selects none`, "Selected",
		func(f *ProfileFile, name string) (err error) {
			if name != "" {
				_, err = f.find(name)
			}
			f.Current = name
			return err
		})
	remove := editProfiles("delete NAME", "Delete a profile", "Deleted", func(f *ProfileFile, name string) error {
		_, err := f.find(name)
		delete(f.Profiles, name)
		if f.Current == name {
			f.Current = ""
		}
		return err
	})
	return Noun("profile", "Store the addresses and logins of clusters", listProfiles(), setProfile(), use, remove)
}

// editProfiles returns a command that changes the profiles, given one name. done is the verb that reports it.
func editProfiles(use, short, done string, edit func(f *ProfileFile, name string) error) *cobra.Command {
	return &cobra.Command{
		Use:   use,
		Short: short,
		Args:  NeedName(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := LoadProfiles()
			if err != nil {
				return err
			}
			if err := edit(f, args[0]); err != nil {
				return err
			}
			if err := f.Save(); err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "%s profile '%s'.\n", done, Cell(args[0]))
			return nil
		},
	}
}

func setProfile() *cobra.Command {
	var p Profile // what the flags give
	var urls []string
	var cmd *cobra.Command
	cmd = editProfiles("set NAME", "Create a profile, or change the given settings of one", "Set",
		func(f *ProfileFile, name string) error {
			if name == "" {
				return Usagef("the name is empty")
			}
			if f.Profiles[name] == nil {
				f.Profiles[name] = &Profile{URL: defaultURL}
			}
			p.URL = strings.Join(urls, ",")
			return f.Profiles[name].update(&p, cmd.Flags().Changed)
		})

	cmd.Long = cmd.Short + ".\nAn empty value, as in --tenant '', removes a setting. A password, a password file and a token replace each other."
	cmd.Example = "  trivium profile set prod --url https://mq.example.com:15671 --user anna --password-file ~/.mq-password\n" +
		"  trivium profile use prod"
	f := cmd.Flags()
	f.StringSliceVar(&urls, "url", []string{defaultURL}, "`URL` of a node's HTTP listener; for several nodes, repeat it or use commas")
	for protocol, address := range map[string]*string{pubsub.AMQP: &p.AMQP, pubsub.MQTT: &p.MQTT, pubsub.Kafka: &p.Kafka} {
		f.StringVar(address, protocol, "",
			"`host:port` for pub and sub over "+protocol+" (default: the URL's host and the standard port)")
	}
	f.BoolVar(&p.TLS, "tls", false, "pub and sub connect with TLS (default: true for an https URL)")
	f.StringVar(&p.User, "user", "", "user `name`")
	f.StringVar(&p.Password, "password", "", "password, which is stored unencrypted")
	f.StringVar(&p.PasswordFile, "password-file", "", "`file` whose first line is the password")
	f.StringVar(&p.Token, "token", "", "access `token`, which is stored unencrypted")
	f.StringVar(&p.CAFile, "ca-file", "", "PEM `file` with the CA certificate that verifies the nodes")
	f.StringVarP(&p.Tenant, "tenant", "t", "", "tenant")
	return cmd
}

// update copies from given to p the settings whose flags were set on the command line.
func (p *Profile) update(given *Profile, changed func(flag string) bool) (err error) {
	scheme, err := given.scheme()
	if err != nil {
		return err
	}

	// Store absolute paths, because later commands may run in another directory.
	for _, file := range []*string{&given.PasswordFile, &given.CAFile} {
		if *file == "" {
			continue
		}
		if *file, err = filepath.Abs(*file); err != nil {
			return err
		}
	}

	secrets := slices.DeleteFunc([]string{given.Password, given.PasswordFile, given.Token}, func(s string) bool {
		return s == ""
	})
	if len(secrets) > 1 {
		return Usagef("give only one of --password, --password-file and --token")
	}
	if len(secrets) == 1 {
		p.Password, p.PasswordFile, p.Token = "", "", ""
	}

	switch {
	case changed("tls"):
		p.TLS = given.TLS
	case changed("url") && !strings.HasPrefix(p.URL, scheme+":"):
		p.TLS = scheme == "https"
	}

	for flag, setting := range map[string]struct{ to, from *string }{
		"url":           {&p.URL, &given.URL},
		pubsub.AMQP:     {&p.AMQP, &given.AMQP},
		pubsub.MQTT:     {&p.MQTT, &given.MQTT},
		pubsub.Kafka:    {&p.Kafka, &given.Kafka},
		"user":          {&p.User, &given.User},
		"password":      {&p.Password, &given.Password},
		"password-file": {&p.PasswordFile, &given.PasswordFile},
		"token":         {&p.Token, &given.Token},
		"ca-file":       {&p.CAFile, &given.CAFile},
		"tenant":        {&p.Tenant, &given.Tenant},
	} {
		if changed(flag) {
			*setting.to = *setting.from
		}
	}
	return nil
}

func listProfiles() *cobra.Command {
	var a App
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the profiles",
		Args:  NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f, err := LoadProfiles()
			if err != nil {
				return err
			}

			var rows RawList
			for _, name := range slices.Sorted(maps.Keys(f.Profiles)) {
				p := f.Profiles[name]
				// Marshal cannot fail for strings and booleans.
				row, _ := json.Marshal(map[string]any{
					"name":    name,
					"current": name == f.Current,
					"url":     p.URL,
					"user":    p.User,
					"tenant":  p.Tenant,
				})
				rows = append(rows, row)
			}
			a.Out = cmd.OutOrStdout()
			return a.PrintList(rows)
		},
	}
	cmd.Flags().StringVarP(&a.Format, "output", "o", "table", "output `format`: table, wide, json, yaml or name")
	return a.AsList([]Column{
		{"name", "name"}, {"current", "current"}, {"url", "url"}, {"user", "user"}, {"tenant", "tenant"},
	}, cmd)
}
