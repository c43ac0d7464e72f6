package cli

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/mosquitto"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// importBatch is how many users one request imports. Their permissions fit the limit of a body
// even at the largest size.
const importBatch = 2000

// mosquittoImport imports a password file and an ACL file.
type mosquittoImport struct {
	a *app
	c *client

	passwordFile, aclFile, anonymous string
	noACL, dryRun, replace           bool
	translator                       mosquitto.Translator

	tenant   string
	acl      *mosquitto.ACL
	problems map[string]bool // those that were printed
}

// importedUser is a user in definitions.
type importedUser struct {
	Name  string   `json:"name"`
	Hash  string   `json:"password_hash"`
	Tags  []string `json:"tags"`
	Roles []string `json:"roles"`

	rules []mosquitto.Rule
	// own is set if the user gets permissions of its own instead of the role.
	own bool
}

func (a *app) migrateMosquittoCommand() *cobra.Command {
	m := &mosquittoImport{a: a, problems: make(map[string]bool)}
	m.translator.Report = func(r mosquitto.Rule, problem string) {
		m.report("%s:%d: %s: %s", m.aclFile, r.Line, r.Filter, problem)
	}
	var compare, caFile string
	cmd := a.verb("mosquitto", "Import the users of Mosquitto's password and ACL files, or compare the retained messages", 0, 0, func(c *client, _ []string) error {
		m.c = c
		m.tenant = cmp.Or(a.tenant, defaultTenant)
		switch {
		case compare == "":
			return m.run()
		case m.passwordFile != "" || m.aclFile != "":
			return usage("--compare imports nothing, so it takes no files")
		}
		return m.compareRetained(compare, caFile)
	})
	cmd.Long = cmd.Short + `.
Users keep their passwords and get no more access than the ACL file gives them. What cannot be imported is listed.
Run the command again to resume, or to apply a changed ACL file.
With --compare, it succeeds only if Trivium has all retained messages. The password may be in $` + envMosquittoPassword + "."
	cmd.Example = "  trivium migrate mosquitto --password-file /etc/mosquitto/passwd --acl-file /etc/mosquitto/acl --dry-run"
	f := cmd.Flags()
	f.StringVar(&m.passwordFile, "password-file", "", "Mosquitto's password_file `file`")
	f.StringVar(&m.aclFile, "acl-file", "", "Mosquitto's acl_file `file`")
	f.BoolVar(&m.noACL, "no-acl", false, "allow all topics, as Mosquitto does without acl_file")
	f.StringVar(&m.anonymous, "anonymous-user", "", "create this `user` with the access of anonymous clients, for access.anonymous_user")
	f.BoolVar(&m.translator.DotsAsLevels, "dots-as-levels", false, "import write access to topics with a dot, which also allows a slash in its place")
	f.BoolVar(&m.replace, "replace", false, "replace existing users that have another password or other roles")
	f.BoolVar(&m.dryRun, "dry-run", false, "list the problems and change nothing")
	f.StringVar(&compare, "compare", "", "compare the retained messages with those of the Mosquitto at this mqtt://, mqtts:// or unix: `URL`")
	f.StringVar(&caFile, "source-ca-file", "", "PEM `file` with the CA certificate that verifies Mosquitto")
	return cmd
}

// report prints a problem once.
func (m *mosquittoImport) report(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !m.problems[text] {
		m.problems[text] = true
		fmt.Fprintln(m.a.out, cell(text))
	}
}

func (m *mosquittoImport) run() error {
	if strings.Contains(m.tenant, "*") {
		return usage("--tenant must not contain *, which is a wildcard in roles")
	}
	list, err := m.read()
	if err != nil {
		return UsageError{err}
	}
	if list, err = m.reconcile(list); err != nil {
		return err
	}
	// The role is written even without patterns, so that it loses those of an earlier import.
	role := m.rule(m.translator.Translate(nil, m.acl.Patterns))
	err = m.send(map[string]any{"roles": []any{map[string]any{"name": m.role(), "tags": []string{}, "permissions": []any{role}}}})
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(list, importBatch) {
		if err := m.send(m.definitions(batch)); err != nil {
			return err
		}
	}
	verb := "imported"
	if m.dryRun {
		verb = "would import"
	}
	fmt.Fprintf(m.a.out, "%s %d users and the role %s; problems: %d\n", verb, len(list), cell(m.role()), len(m.problems))
	return nil
}

func (m *mosquittoImport) send(definitions map[string]any) error {
	if m.dryRun {
		return nil
	}
	return m.c.post("definitions", definitions)
}

// role returns the name of the role that has the pattern lines.
func (m *mosquittoImport) role() string {
	if m.tenant == defaultTenant {
		return "mosquitto"
	}
	return "mosquitto-" + m.tenant
}

func parseFile[T any](path string, parse func(string) (T, error)) (parsed T, err error) {
	text, err := os.ReadFile(path)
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
		everything := []mosquitto.Rule{{Access: "readwrite", Filter: "#", Pattern: true}, {Access: "read", Filter: "$SYS/#", Pattern: true}}
		m.acl = &mosquitto.ACL{Patterns: everything}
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
	add := func(name, hash string, rules []mosquitto.Rule) {
		if err := checkImportedUser(name, hash); err != nil {
			m.report("user %s is left out: %v", name, err)
		} else if seen[name] {
			m.report("user %s: only its first entry is imported", name)
		} else {
			list = append(list, importedUser{Name: name, Hash: hash, Tags: []string{}, Roles: []string{}, rules: rules})
		}
		seen[name] = true
	}
	for _, p := range passwords {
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

// reconcile leaves out the users that exist for another purpose, and marks those whose permissions
// must be overwritten.
func (m *mosquittoImport) reconcile(list []importedUser) ([]importedUser, error) {
	var permitted []struct{ User string }
	if err := m.c.get("vhosts/"+url.PathEscape(m.tenant)+"/permissions?columns=user", &permitted); err != nil {
		return nil, fmt.Errorf("list the permissions in tenant %s: %w", m.tenant, err)
	}
	var existing []importedUser
	if err := m.c.get("users?columns=name,password_hash,tags,roles", &existing); err != nil {
		return nil, err
	}
	byName := make(map[string]*importedUser, len(existing))
	for i := range existing {
		byName[existing[i].Name] = &existing[i]
	}
	hasPermissions := make(map[string]bool, len(permitted))
	for _, p := range permitted {
		hasPermissions[p.User] = true
	}
	kept := list[:0]
	for _, u := range list {
		switch old := byName[u.Name]; {
		case old != nil && len(old.Tags) > 0:
			m.report("user %s is left out: it exists and has tags", u.Name)
		case old != nil && !m.replace && (old.Hash != u.Hash || slices.ContainsFunc(old.Roles, func(r string) bool { return r != m.role() })):
			m.report("user %s is left out: it exists with another password or other roles; see --replace", u.Name)
		default:
			u.own = hasPermissions[u.Name] || len(u.rules) > 0 || len(m.patternsOf(u.Name)) < len(m.acl.Patterns) || u.Name == m.anonymous
			kept = append(kept, u)
		}
	}
	return kept, nil
}

// patternsOf returns the pattern lines that Mosquitto applies to a user.
func (m *mosquittoImport) patternsOf(user string) []mosquitto.Rule {
	switch {
	case m.noACL:
	case user == m.anonymous:
		return slices.DeleteFunc(slices.Clone(m.acl.Patterns), func(r mosquitto.Rule) bool { return strings.Contains(r.Filter, "%u") })
	case strings.ContainsAny(user, "+#/") && len(m.acl.Patterns) > 0:
		m.report("user %s: pattern lines are left out, because the name contains +, # or /", user)
		return nil
	}
	return m.acl.Patterns
}

// definitions returns the definitions of a batch of users. Permissions add up, so a user with
// rules of its own, which may deny what a pattern allows, cannot have the role.
func (m *mosquittoImport) definitions(batch []importedUser) map[string]any {
	var permissions, topics []any
	for i := range batch {
		u := &batch[i]
		if !u.own {
			u.Roles = []string{m.role()}
			continue
		}
		p := m.translator.Translate(u.rules, m.patternsOf(u.Name))
		write, read := resourcePatterns(p)
		permissions = append(permissions, map[string]string{"user": u.Name, "vhost": m.tenant, "configure": mosquitto.Nothing, "write": write, "read": read})
		topics = append(topics, map[string]string{"user": u.Name, "vhost": m.tenant, "exchange": kernel.ExchangeTopic, "write": p.Write, "read": p.Read})
	}
	return map[string]any{"users": batch, "permissions": permissions, "topic_permissions": topics}
}

// rule returns a role's permission in the tenant.
func (m *mosquittoImport) rule(p mosquitto.Permission) map[string]any {
	write, read := resourcePatterns(p)
	return map[string]any{
		"vhost": m.tenant, "configure": mosquitto.Nothing, "write": write, "read": read,
		"topics": []map[string]string{{"exchange": kernel.ExchangeTopic, "write": p.Write, "read": p.Read}},
	}
}

// resourcePatterns returns the permissions that MQTT needs besides a topic permission.
func resourcePatterns(p mosquitto.Permission) (write, read string) {
	write = `^amq\.topic$`
	read = `^(amq\.topic$|\$share/)`
	if p.Write == mosquitto.Nothing {
		write = mosquitto.Nothing
	}
	if p.Read == mosquitto.Nothing {
		read = mosquitto.Nothing
	}
	return write, read
}
