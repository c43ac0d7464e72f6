package config

import (
	"crypto/x509"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/control/users/clientca"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// ClientCA configures a certificate authority of clients. For more CAs, the configuration file may have sections
// named client_ca.NAME.
type ClientCA struct {
	File string   `key:"file" about:"PEM ''file'' with the root or intermediate certificates of a CA whose clients may log in"`
	Name string   `key:"name" default:"ca" about:"''name'' of this CA in identities, which are ext:name:user"`
	CRL  []string `key:"crl" about:"''files'' with revocation lists, PEM or DER, signed by certificates in client_ca.file"`

	Tenants     []string `key:"tenants" about:"''tenants'' in which the roles apply; * matches any text; MQTT and Kafka clients use the first without a *"`
	Roles       []string `key:"roles" about:"''roles'' of every certificate of this CA"`
	RolesFromOU bool     `key:"roles_from_ou" default:"false" about:"give a certificate only those of client_ca.roles that its organizational units name; * in client_ca.roles then matches any text"`
	Tags        []string `key:"tags" about:"user ''tags'' that the roles may confer; * matches any text"`
	LocalUsers  []string `key:"local_users" about:"certificate ''names'' that log in as the local user of that name instead, with all its permissions and tags; * matches any text"`
}

const caSection = "client_ca"

// namedCA is a section client_ca.NAME.
type namedCA struct {
	section string
	*ClientCA
}

// addCA declares the settings of a section if its name is client_ca.NAME.
func (l *Loaded) addCA(section string) {
	name, ok := strings.CutPrefix(section, caSection+".")
	if !ok || auth.CheckAuthenticatorName(name) != nil {
		return
	}
	ca := namedCA{section, new(ClientCA)}
	l.addSection(section, reflect.ValueOf(ca.ClientCA).Elem())
	ca.Name = name
	l.Config.namedCAs = append(l.Config.namedCAs, ca)
}

func (c *Config) caSections() []namedCA {
	return append([]namedCA{{caSection, &c.ClientCA}}, c.namedCAs...)
}

// ClientCAs returns the certificate authorities of clients.
func (c *Config) ClientCAs() clientca.Config {
	field := c.TLS.PeerName
	cfg := clientca.Config{
		ClusterCA: c.Cluster.CA,
		Name: func(cert *x509.Certificate) string {
			return listener.PeerName(cert, field)
		},
	}

	for _, n := range c.caSections() {
		if n.File != "" {
			cfg.Authorities = append(cfg.Authorities, clientca.Authority{
				Name:        n.Name,
				File:        n.File,
				CRLs:        n.CRL,
				RolesFromOU: n.RolesFromOU,
				LocalUsers:  n.LocalUsers,
				Allow:       auth.Allowed{Tenants: n.Tenants, Roles: n.Roles, Tags: n.Tags},
			})
		}
	}
	return cfg
}

// checkCAs requires complete sections and loadable files.
func (c *Config) checkCAs(p *problems) {
	var setting string // the setting under which problems with the files are reported
	for _, n := range slices.Backward(c.caSections()) {
		n.check(p)
		if n.File != "" {
			setting = n.section + ".file"
		}
	}

	cfg := c.ClientCAs()
	if cfg.Authorities == nil {
		return
	}

	store, err := clientca.Open(cfg)
	if err != nil {
		p.add(setting, "%s", oneLine(err))
		return
	}

	for _, warning := range store.Warnings() {
		p.warn(setting, "%s", warning)
	}
	for _, f := range store.Status() {
		if f.Overdue(time.Now()) {
			p.warn(setting, "the next update of %s was due at %s", f.Path, f.NextUpdate.UTC().Format(time.RFC3339))
		}
	}
}

func (n namedCA) check(p *problems) {
	checkTags(p, n.section, n.Tenants, n.Tags)
	switch {
	case n.File == "":
		if n.section != caSection || len(n.CRL)+len(n.Tenants)+len(n.Roles)+len(n.Tags)+len(n.LocalUsers) > 0 {
			p.add(n.section+".file", "must be set when other settings of %s are set", n.section)
		}
	case auth.CheckAuthenticatorName(n.Name) != nil:
		p.add(n.section+".name", "must consist of up to 32 lower-case letters, digits, - and _, and must not be local")
	case !n.RolesFromOU && strings.Contains(strings.Join(n.Roles, ""), "*"):
		p.add(n.section+".roles", "may contain * only with %s.roles_from_ou", n.section)
	case len(n.Roles) > 0 && len(n.Tenants)+len(n.Tags) == 0:
		p.warn(n.section+".tenants", "is empty, so the roles of this CA grant nothing")
	}
}
