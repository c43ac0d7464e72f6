package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/mosquitto"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/storage/textfile"
)

const (
	// importBatch and importBytes limit the users of one request, and the size of their rules.
	importBatch = 2000
	importBytes = 2 << 20
	// noName is a permission pattern that grants access to no resource.
	noName = "^$"
)

// mosquittoImport imports a password file and an ACL file.
type mosquittoImport struct {
	a *command.App
	c *command.Client

	passwordFile, aclFile, anonymous string
	noACL, dryRun, replace           bool

	tenant   string
	acl      *mosquitto.ACL
	hasGuest bool            // Trivium has the user guest, with a tag
	named    int             // the users in the files
	problems map[string]bool // the problems that have been printed
}

// importedUser is a user in definitions.
type importedUser struct {
	Name  string   `json:"name"`
	Hash  string   `json:"password_hash"`
	Tags  []string `json:"tags"`
	Roles []string `json:"roles"`

	lines []mosquitto.Rule
	rules []kernel.MQTTRule // the user's own rules; empty if the user gets the role
	// hadPermissions and hadRules say whether the user already had permissions or rules in the tenant.
	hadPermissions, hadRules bool
}

func migrateMosquittoCommand(a *command.App) *cobra.Command {
	m := &mosquittoImport{a: a, problems: make(map[string]bool)}
	var compare, caFile string
	cmd := a.Verb("mosquitto", "Import the users of Mosquitto's password and ACL files, or compare the retained messages", 0, 0,
		func(c *command.Client, _ []string) error {
			m.c = c
			m.tenant = cmp.Or(a.Tenant, command.DefaultTenant)
			switch {
			case compare == "":
				return m.run()
			case m.passwordFile != "" || m.aclFile != "":
				return command.Usagef("--compare imports nothing, so it takes no files")
			}
			return m.compareRetained(compare, caFile)
		})

	cmd.Long = cmd.Short + `.
Users keep their passwords and get the access that the ACL file gives them. What cannot be imported is listed.
Run the command again to resume, or to apply a changed ACL file.
With --compare, it succeeds only if Trivium has all retained messages. The user must be allowed to read # and $SYS/#.
The password may be in $` + envMosquittoPassword + "."
	cmd.Example = "  trivium migrate mosquitto --password-file /etc/mosquitto/passwd --acl-file /etc/mosquitto/acl --dry-run"
	f := cmd.Flags()
	f.StringVar(&m.passwordFile, "password-file", "", "Mosquitto's password_file `file`")
	f.StringVar(&m.aclFile, "acl-file", "", "Mosquitto's acl_file `file`")
	f.BoolVar(&m.noACL, "no-acl", false, "allow all topics, as Mosquitto does without acl_file")
	f.StringVar(&m.anonymous, "anonymous-user", "",
		"create this `user` with the access of anonymous clients, for access.anonymous_user")
	f.BoolVar(&m.replace, "replace", false, "replace existing users that have another password or other roles")
	f.BoolVar(&m.dryRun, "dry-run", false, "list the problems and change nothing")
	f.StringVar(&compare, "compare", "",
		"compare the retained messages with those of the Mosquitto at this mqtt://, mqtts:// or unix: `URL`")
	f.StringVar(&caFile, "source-ca-file", "", "PEM `file` with the CA certificate that verifies Mosquitto")
	return cmd
}

// report prints a problem once.
func (m *mosquittoImport) report(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !m.problems[text] {
		m.problems[text] = true
		fmt.Fprintln(m.a.Out, command.Cell(text))
	}
}

func (m *mosquittoImport) run() error {
	if strings.Contains(m.tenant, "*") {
		return command.Usagef("--tenant must not contain *, which is a wildcard in roles")
	}

	list, err := m.read()
	if err != nil {
		return apiclient.UsageError{Err: err}
	}
	if list, err = m.reconcile(list); err != nil {
		return err
	}

	patterns := mosquitto.Translate(nil, m.acl.Patterns)
	if err := access.CheckMQTTRules(patterns); err != nil {
		return fmt.Errorf("%s: %w", m.aclFile, err)
	}
	// The role comes first, because the users refer to it.
	if err := m.sendRole(patterns); err != nil {
		return err
	}

	for rest := list; len(rest) > 0; {
		n := batchLength(rest)
		if err := m.sendUsers(rest[:n]); err != nil {
			return err
		}
		rest = rest[n:]
	}

	if err := m.printSides(list); err != nil {
		return err
	}

	verb := "imported"
	if m.dryRun {
		verb = "would import"
	}
	fmt.Fprintf(m.a.Out, "%s %d users and the role %s; problems: %d\n", verb, len(list), command.Cell(m.role()), len(m.problems))
	m.printSettings()
	return nil
}

// printSettings prints the settings without which Trivium admits other clients than Mosquitto did. An import cannot
// change them.
func (m *mosquittoImport) printSettings() {
	fmt.Fprintln(m.a.Out, "\nTo admit the same clients as Mosquitto, give each node these settings unless it has them, and restart it:")
	need := func(setting, reason string) { fmt.Fprintf(m.a.Out, "  %-36s # %s\n", command.Cell(setting), reason) }

	if m.anonymous == "" {
		need("access.anonymous: false", "otherwise local clients, and those of a local proxy, may need no password")
	} else {
		need("access.anonymous: true", "the default")
		need("access.anonymous_user: "+m.anonymous, "admits clients without a user name")
		if m.passwordFile == "" {
			need("mqtt.unknown_users: anonymous", "admits clients with any other name, as Mosquitto does without password_file")
		}
		need("mqtt.ws_origins: [ORIGIN, ...]", "only for WebSockets: the web pages and host names that clients use")
	}

	if m.tenant != command.DefaultTenant {
		need("mqtt.default_tenant: "+m.tenant, "otherwise clients must log in as TENANT:USER")
	}
	if m.hasGuest {
		need("admin.user: NAME", "disables the default password of the administrator guest")
		need("admin.password_file: FILE", "the password of admin.user")
	}
}

// printSides compares the files with the users that were imported.
func (m *mosquittoImport) printSides(imported []importedUser) error {
	inFile, here := len(m.acl.Patterns)+len(m.acl.Anonymous), len(m.acl.Patterns)
	for _, lines := range m.acl.Users {
		inFile += len(lines)
	}
	for _, u := range imported {
		here += len(u.lines)
	}
	return printSides(m.a, "Mosquitto", [][3]string{
		{"users", strconv.Itoa(m.named), strconv.Itoa(len(imported))}, {"ACL lines", strconv.Itoa(inFile), strconv.Itoa(here)},
	})
}

func (m *mosquittoImport) send(file map[string]any) error {
	if m.dryRun {
		return nil
	}

	call, err := apiclient.ImportCall(file, api.ImportRequest{})
	if err != nil {
		return err
	}
	return m.c.Change(call)
}

// role returns the name of the role that gets the rules of the ACL file's "pattern" lines, which apply to all users.
func (m *mosquittoImport) role() string {
	if m.tenant == command.DefaultTenant {
		return "mosquitto"
	}
	return "mosquitto-" + m.tenant
}

func parseFile[T any](path string, parse func(string) (T, error)) (parsed T, err error) {
	text, err := textfile.Read(path)
	if err != nil {
		return parsed, err
	}
	if parsed, err = parse(string(text)); err != nil {
		return parsed, fmt.Errorf("%s: %w", path, err)
	}
	return parsed, nil
}

// read returns the users that the files describe.
func (m *mosquittoImport) read() (list []importedUser, err error) {
	switch {
	case m.noACL == (m.aclFile != ""):
		return nil, errors.New("give either --acl-file or --no-acl")
	case m.noACL:
		m.acl = &mosquitto.ACL{}
	default:
		if m.acl, err = parseFile(m.aclFile, mosquitto.ParseACL); err != nil {
			return nil, err
		}
	}

	var passwords []mosquitto.Password
	if m.passwordFile != "" {
		if passwords, err = parseFile(m.passwordFile, mosquitto.ParsePasswords); err != nil {
			return nil, err
		}
	}

	seen := make(map[string]bool)
	add := func(name, hash string, lines []mosquitto.Rule) {
		if err := checkImportedUser(name, hash); err != nil {
			m.report("user %s is left out: %v", name, err)
		} else if seen[name] {
			m.report("user %s: only its first entry is imported", name)
		} else {
			list = append(list, importedUser{Name: name, Hash: hash, Tags: []string{}, Roles: []string{}, lines: lines})
		}
		seen[name] = true
	}

	for _, p := range passwords {
		// An empty hash stands for a user without a password. "none" is no valid hash, so an entry of the
		// password file that lacks one is reported and left out.
		add(p.User, cmp.Or(p.Hash, "none"), m.acl.Users[p.User])
	}
	for _, name := range slices.Sorted(maps.Keys(m.acl.Users)) {
		if !seen[name] {
			m.report("user %s has no password, and can log in only with a certificate", name)
			add(name, "", m.acl.Users[name])
		}
	}

	switch {
	case seen[m.anonymous]:
		return nil, fmt.Errorf("--anonymous-user: the files have a user %s already", m.anonymous)
	case m.anonymous != "":
		add(m.anonymous, "", m.acl.Anonymous)
	case len(m.acl.Anonymous) > 0:
		m.report("%s:%d: the access of anonymous clients is left out; see --anonymous-user", m.aclFile, m.acl.Anonymous[0].Line)
	}
	m.named = len(seen)
	return list, nil
}

func checkImportedUser(name, hash string) error {
	if auth.LoopbackOnly(name) {
		return errors.New("a user of this name can connect only from localhost")
	}
	if _, err := auth.ParseHash(hash, auth.HashMosquitto); hash != "" && err != nil {
		return errors.New("its password is not a supported hash; mosquitto_passwd -U hashes plain passwords")
	}
	return (&users.UserSpec{Name: name}).Check()
}

// permitted returns the users that have a kind of permission in the tenant.
func (m *mosquittoImport) permitted(kind func(api.TenantPath) api.Call) (map[string]bool, error) {
	var list []struct{ User string }
	if err := m.c.Do(kind(api.TenantPath{VHost: m.tenant}).Columns("user"), &list); err != nil {
		return nil, fmt.Errorf("list the permissions in tenant %s: %w", m.tenant, err)
	}
	names := make(map[string]bool, len(list))
	for _, p := range list {
		names[p.User] = true
	}
	return names, nil
}

// reconcile compares the users with those that exist in Trivium, and returns the users to import, with their rules. It
// leaves out a user whose name is already in use for another purpose, and notes whose permissions must be overwritten.
func (m *mosquittoImport) reconcile(list []importedUser) ([]importedUser, error) {
	hasPermissions, err := m.permitted(api.ListVHostPermissions.Call)
	if err != nil {
		return nil, err
	}

	hasRules, err := m.permitted(api.ListVHostRules.Call)
	if err != nil {
		return nil, err
	}

	var existing []importedUser
	if err := m.c.Do(api.ListUsers.Call(command.NoParameters).Columns("name", "password_hash", "tags", "roles"), &existing); err != nil {
		return nil, err
	}

	byName := make(map[string]*importedUser, len(existing))
	for i := range existing {
		byName[existing[i].Name] = &existing[i]
	}

	m.hasGuest = byName[command.DefaultUser] != nil && len(byName[command.DefaultUser].Tags) > 0

	kept := list[:0]
	for _, u := range list {
		switch old := byName[u.Name]; {
		case old != nil && len(old.Tags) > 0:
			m.report("user %s is left out: it exists and has tags", u.Name)
		case old != nil && !m.replace &&
			(old.Hash != u.Hash || slices.ContainsFunc(old.Roles, func(r string) bool { return r != m.role() })):
			m.report("user %s is left out: it exists with another password or other roles; see --replace", u.Name)
		default:
			u.hadPermissions, u.hadRules = hasPermissions[u.Name], hasRules[u.Name]
			if err := m.translate(&u); err != nil {
				return nil, fmt.Errorf("%s: user %s: %w", m.aclFile, u.Name, err)
			}
			kept = append(kept, u)
		}
	}
	return kept, nil
}

// translate gives a user either the shared role or rules of its own. Own rules include a copy of the pattern lines,
// because in Mosquitto a user's lines override the denials of the patterns, which is not possible with a role.
func (m *mosquittoImport) translate(u *importedUser) error {
	patterns := m.patternsOf(u.Name)
	if m.noACL || (len(u.lines) == 0 && len(patterns) > 0 && len(patterns) == len(m.acl.Patterns)) {
		u.Roles = []string{m.role()}
		return nil
	}
	u.rules = append(mosquitto.Translate(u.lines, patterns), kernel.DenyOtherTopics)
	return access.CheckMQTTRules(u.rules)
}

// patternsOf returns the pattern lines that Mosquitto applies to a user.
func (m *mosquittoImport) patternsOf(user string) []mosquitto.Rule {
	switch {
	case user == m.anonymous:
		return slices.DeleteFunc(slices.Clone(m.acl.Patterns), func(r mosquitto.Rule) bool {
			return strings.Contains(r.Filter, "%u")
		})
	case kernel.HasWildcard(user):
		return nil
	}
	return m.acl.Patterns
}

// sendRole imports the role. The role is written even if there are no pattern lines, to remove the rules of an earlier
// import.
func (m *mosquittoImport) sendRole(rules []kernel.MQTTRule) error {
	p := api.RolePermission{VHost: m.tenant, Configure: noName, Write: noName, Read: noName}
	if m.noACL { // no list of rules covers all topics that start with "$"
		p.Write, p.Read = `^amq\.topic$`, `^(amq\.topic$|\$share/)`
	} else {
		p.MQTT = definitions.DescribeMQTTRules(append(slices.Clip(rules), kernel.DenyOtherTopics))
	}
	return m.send(map[string]any{"roles": []any{map[string]any{"name": m.role(), "tags": []string{}, "permissions": []any{p}}}})
}

// sendUsers imports a batch of users.
func (m *mosquittoImport) sendUsers(batch []importedUser) error {
	var permissions []api.Permission
	var rules []definitions.MQTTPermission
	for _, u := range batch {
		// Denials give no access to the tenant, but Mosquitto lets a user without topics connect.
		onlyConnects := len(u.Roles) == 0 && !(&kernel.RuleSet{MQTT: u.rules}).Allows()
		if u.hadPermissions || onlyConnects {
			permissions = append(permissions, api.Permission{
				User:      u.Name,
				VHost:     m.tenant,
				Configure: noName,
				Write:     noName,
				Read:      noName,
			})
		}
		// A user who now gets the role is sent an empty list, which removes the rules of an earlier import.
		if len(u.Roles) == 0 || u.hadRules {
			rules = append(rules, definitions.MQTTPermission{
				User:  u.Name,
				VHost: m.tenant,
				Rules: definitions.DescribeMQTTRules(u.rules),
			})
		}
	}

	return m.send(map[string]any{"users": batch, "permissions": permissions, "mqtt_permissions": rules})
}

// batchLength returns how many of the users one request imports.
func batchLength(list []importedUser) (n int) {
	const ruleOverhead = 64 // bytes of JSON
	for size := 0; n < min(len(list), importBatch) && size < importBytes; n++ {
		for i := range list[n].rules {
			size += ruleOverhead + access.MQTTRuleBytes(&list[n].rules[i])
		}
	}
	return n
}
