package config

import (
	"crypto/x509"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"time"

	"github.com/trivium-mq/trivium/kernel/control/users/httpauth"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// AuthHTTP configures a web service that authenticates and authorizes clients, with the protocol of
// RabbitMQ's HTTP backend.
type AuthHTTP struct {
	UserPath     string `key:"user_path" about:"''URL'' that checks a user name and password; enables the HTTP backend for all names that are not local users"`
	VHostPath    string `key:"vhost_path" about:"''URL'' that decides whether a user of the HTTP backend may enter a tenant"`
	ResourcePath string `key:"resource_path" about:"''URL'' that decides the permissions on exchanges, queues, topics and groups"`
	TopicPath    string `key:"topic_path" about:"''URL'' that decides the permissions on routing keys and MQTT topics"`
	HTTPMethod   string `key:"http_method" default:"post" choice:"get|post" about:"method of requests to the HTTP backend; get puts passwords in the URL"`
	CAFile       string `key:"ca_file" about:"PEM ''file'' with the CA certificates that verify the HTTP backend; empty uses the system's"`

	Name    string   `key:"name" default:"http" about:"''name'' of the HTTP backend in identities, which are ext:name:user"`
	Tenants []string `key:"tenants" about:"''tenants'' in which the HTTP backend may grant permissions; * matches any text"`
	Tags    []string `key:"tags" about:"user ''tags'' that the HTTP backend may grant; * matches any text"`

	Timeout      time.Duration `key:"timeout" default:"5s" min:"100ms" max:"1m" about:"timeout of a request to the HTTP backend, after which the login or operation is refused"`
	CacheTTL     time.Duration `key:"cache_ttl" default:"1m" min:"1s" max:"24h" about:"how long an answer of the HTTP backend is used"`
	CacheEntries int           `key:"cache_entries" advanced:"true" default:"100000" min:"100" max:"100000000" about:"maximum cached answers of the HTTP backend"`
}

// Load reads the CA file and returns the backend's configuration.
func (a *AuthHTTP) Load() (httpauth.Config, error) {
	cfg := httpauth.Config{
		UserURL:      a.UserPath,
		VHostURL:     a.VHostPath,
		ResourceURL:  a.ResourcePath,
		TopicURL:     a.TopicPath,
		UseGet:       a.HTTPMethod == "get",
		Timeout:      a.Timeout,
		CacheTTL:     a.CacheTTL,
		CacheEntries: a.CacheEntries,
	}
	if a.CAFile == "" {
		return cfg, nil
	}

	text, err := os.ReadFile(a.CAFile)
	if err != nil {
		return cfg, err
	}

	cfg.Roots = x509.NewCertPool()
	if !cfg.Roots.AppendCertsFromPEM(text) {
		return cfg, fmt.Errorf("%s contains no certificate", a.CAFile)
	}
	return cfg, nil
}

func (c *Config) checkAuthHTTP(p *problems) {
	a := &c.AuthHTTP
	if a.UserPath+a.VHostPath+a.ResourcePath+a.TopicPath == "" {
		return
	}

	for _, s := range [][2]string{
		{"user_path", a.UserPath},
		{"vhost_path", a.VHostPath},
		{"resource_path", a.ResourcePath},
		{"topic_path", a.TopicPath},
	} {
		u, err := url.Parse(s[1])
		switch {
		case err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https"):
			p.add("auth_http."+s[0], "must be an http or https URL; the HTTP backend needs all four paths")
		case u.User != nil:
			p.add("auth_http."+s[0], "must not contain credentials")
		case s[0] == "user_path" && u.Scheme == "http" && !isLocalHost(u.Hostname()):
			p.warn("auth_http.user_path", "sends passwords over the network without TLS")
		}
	}

	if err := auth.CheckAuthenticatorName(a.Name); err != nil {
		p.add("auth_http.name", "%v", err)
	}
	if _, err := a.Load(); err != nil {
		p.add("auth_http.ca_file", "%v", err)
	}

	checkTags(p, "auth_http", a.Tenants, a.Tags)
	if len(a.Tenants) == 0 {
		p.warn("auth_http.tenants", "is empty, so the users of the HTTP backend cannot enter any tenant")
	}
}

func isLocalHost(host string) bool {
	addr, _ := netip.ParseAddr(host)
	return host == "localhost" || addr.IsLoopback()
}
