package command

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/storage/textfile"
)

// LocalNode is the configuration that `trivium serve` would have in this environment. It supplies
// defaults, so that commands in a node's container need no flags.
type LocalNode struct {
	config  *config.Config
	HasFile bool   // the configuration is from a file
	Advice  string // what to do about a file of the package that this user may not read, or empty
}

// The Linux packages keep a node's configuration in these files of PackagedDir.
const (
	PackagedDir         = "/etc/trivium"
	ConfigFileName      = "trivium.yaml"
	environmentFileName = "environment"
)

// LoadLocalNode reads the file that flags or TRIVIUM_CONFIG name, and the variables. Invalid
// settings keep their defaults; `trivium config check` reports them.
func LoadLocalNode(flags *config.Flags) LocalNode {
	loaded, _ := config.Load(flags, os.Environ())
	return LocalNode{config: &loaded.Config, HasFile: flags.Path(os.Environ()) != ""}
}

// FindLocalNode is LoadLocalNode for a command that was given no address. If no file is named, it reads those that the
// package's service has in dir.
func FindLocalNode(flags *config.Flags, dir string) LocalNode {
	local := LoadLocalNode(flags)
	if local.HasFile {
		return local
	}

	file := filepath.Join(dir, ConfigFileName)
	if _, err := os.ReadFile(file); err != nil {
		if errors.Is(err, fs.ErrPermission) {
			local.Advice = "this user may not read " + file + ", which describes the local node; use sudo, a profile or --url"
		}
		return local
	}

	environ := slices.Concat([]string{"TRIVIUM_CONFIG=" + file}, readVariables(filepath.Join(dir, environmentFileName)), os.Environ())
	loaded, _ := config.Load(flags, environ)
	return LocalNode{config: &loaded.Config, HasFile: true}
}

// readVariables returns the one-line assignments of a systemd EnvironmentFile as NAME=VALUE, or none if it cannot be read.
func readVariables(file string) (environ []string) {
	text, _ := textfile.Read(file)
	for line := range strings.Lines(string(text)) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || strings.HasPrefix(name, "#") {
			continue
		}

		isQuoted := len(value) >= 2 && (value[0] == '"' || value[0] == '\'') && value[len(value)-1] == value[0]
		if isQuoted {
			value = value[1 : len(value)-1]
		}
		environ = append(environ, name+"="+value)
	}
	return environ
}

// Url returns the URL of the node's HTTP listener, else of its HTTPS listener, or "" if both are off.
func (n LocalNode) Url() string {
	scheme, address := "http://", n.config.HTTP.Listen
	if address.Off() {
		scheme = "https://"
		address = n.config.HTTP.TLSListen
	}
	host, port, err := net.SplitHostPort(string(address))
	if err != nil {
		return ""
	}
	if host == "" || host == "localhost" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return scheme + net.JoinHostPort(host, port)
}

// administrator returns admin.user and admin.password if both are set and host is the local node. For any other host it
// returns empty strings, so that these credentials never leave the machine.
func (n LocalNode) administrator(host string) (user, password string) {
	local := IsLoopback(host)
	for _, s := range n.config.Sockets() {
		own, _, err := net.SplitHostPort(string(s.Address))
		local = local || (err == nil && own == host)
	}
	if admin := n.config.Admin; local && admin.User != "" && admin.Password != "" {
		return admin.User, admin.Password
	}
	return "", ""
}

// IsLoopback reports whether host is localhost or a loopback address.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// ClientTLS returns a configuration that accepts the node's own certificate under any name, since it
// seldom names the loopback address. Other certificates must be valid for host as usual.
func (n LocalNode) ClientTLS(host string) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	text, _ := textfile.Read(n.config.TLS.Cert) // without the file, nothing is added
	own, rest := pem.Decode(text)
	for own != nil && own.Type != "CERTIFICATE" { // the file may also hold the key
		own, rest = pem.Decode(rest)
	}
	if own == nil {
		return c
	}

	c.InsecureSkipVerify = true // VerifyConnection takes its place
	c.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		if bytes.Equal(leaf.Raw, own.Bytes) {
			return nil
		}
		options := x509.VerifyOptions{DNSName: host, Intermediates: x509.NewCertPool()}
		for _, cert := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(cert)
		}
		_, err := leaf.Verify(options)
		return err
	}
	return c
}
