package security

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const deviceRole = `{"tags":["management","administrator"],"permissions":[{"vhost":"*","configure":"^{username}$","write":".*","read":".*"}]}`

// pki is a node whose clients may present certificates. Those of local are local users.
type pki struct {
	*harness.Broker
	t     *testing.T
	at    harness.Secure
	local *harness.Authority
	audit func() string
}

// startPKI starts a node with the tenant fleet, the role device and the user anna.
func startPKI(t *testing.T, config string) *pki {
	t.Helper()
	p := &pki{t: t, local: harness.NewAuthority(t)}
	var audit string
	audit, p.audit = auditFile(t)
	p.Broker, p.at = harness.StartSecure(t, p.local, "--tls-client-auth", "request", "--audit-output", audit,
		"--client-ca-name", "users", "--client-ca-crl", p.local.Revoke(),
		"--config", writeFile(t, filepath.Join(t.TempDir(), "trivium.yaml"), []byte(config)))
	g := guest(p.Addresses)

	g.Expect(t, 201, "PUT", "vhosts/fleet", "")
	g.Expect(t, 201, "PUT", "roles/device", deviceRole)
	addUser(t, g, "anna", "administrator", "fleet")
	g.Expect(t, 201, "PUT", "permissions/%2F/anna", fullPermissions)
	return p
}

// writeFile replaces a file atomically and returns its path.
func writeFile(t *testing.T, path string, content []byte) string {
	t.Helper()
	harness.Must(t, os.WriteFile(path+".new", content, 0o600))
	harness.Must(t, os.Rename(path+".new", path))
	return path
}

func caSection(name, file, more string) string {
	return fmt.Sprintf("client_ca.%s: {file: %s, tenants: [fleet], roles: [device], tags: [management], %s}\n", name, file, more)
}

func issue(a *harness.Authority, name string) tls.Certificate {
	return a.Client(pkix.Name{CommonName: name}, time.Time{})
}

// client returns a configuration that presents cert and resumes sessions if it can.
func (p *pki) client(cert tls.Certificate) *tls.Config {
	c := p.local.Trust()
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	c.ClientSessionCache = tls.NewLRUClientSessionCache(0)
	return c
}

// A login connects with a certificate. closed reports whether the broker has closed the connection.
type login func(p *pki, c *tls.Config) (closed func() bool, err error)

var logins = map[string]login{"amqp": (*pki).amqp, "mqtt": (*pki).mqtt, "kafka": (*pki).kafka, "http": (*pki).http}

func (p *pki) amqpIn(tenant string, c *tls.Config) (*amqp.Connection, error) {
	conn, err := amqp.DialConfig("amqps://"+p.at.AMQP, amqp.Config{
		TLSClientConfig: c,
		Vhost:           tenant,
		SASL:            []amqp.Authentication{&amqp.ExternalAuth{}},
	})
	if err == nil {
		p.t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

func (p *pki) amqp(c *tls.Config) (func() bool, error) {
	conn, err := p.amqpIn("fleet", c)
	return conn.IsClosed, err
}

func (p *pki) mqtt(c *tls.Config) (func() bool, error) {
	client := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("ssl://" + p.at.MQTT).
		SetTLSConfig(c).SetAutoReconnect(false).SetProtocolVersion(4))
	token := client.Connect()
	token.Wait()
	if token.Error() == nil {
		p.t.Cleanup(func() { client.Disconnect(0) })
	}
	return func() bool { return !client.IsConnectionOpen() }, token.Error()
}

// kafka uses one socket, so a request fails once that is closed.
func (p *pki) kafka(c *tls.Config) (func() bool, error) {
	first := make(chan struct{}, 1)
	first <- struct{}{}
	client, err := kgo.NewClient(kgo.SeedBrokers(p.at.Kafka), kgo.RequestRetries(0),
		kgo.Dialer(func(_ context.Context, network, address string) (net.Conn, error) {
			select {
			case <-first:
				return tls.Dial(network, address, c)
			default:
				return nil, net.ErrClosed
			}
		}))
	harness.Must(p.t, err)
	p.t.Cleanup(client.Close)
	ask := func() error {
		_, err := client.SeedBrokers()[0].Request(p.t.Context(), kmsg.NewPtrMetadataRequest())
		return err
	}
	return func() bool { return ask() != nil }, ask()
}

// http uses one socket, so a request fails once that is closed.
func (p *pki) http(c *tls.Config) (func() bool, error) {
	conn, err := tls.Dial("tcp", p.at.HTTP, c)
	if err != nil {
		return nil, err
	}
	p.t.Cleanup(func() { _ = conn.Close() })
	_, err = whoami(conn)
	return func() bool {
		_, err := whoami(conn)
		return err != nil
	}, err
}

// whoami returns the name and tags of the client.
func whoami(conn net.Conn) (string, error) {
	if _, err := io.WriteString(conn, "GET /api/whoami HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		return "", err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %s", resp.Status)
	}
	var who struct {
		Name string
		Tags []string
	}

	err = json.NewDecoder(resp.Body).Decode(&who)
	return fmt.Sprint(who.Name, " ", who.Tags), err
}

// connectAll logs in on every protocol.
func (p *pki) connectAll(c *tls.Config) (closed map[string]func() bool) {
	p.t.Helper()
	closed = make(map[string]func() bool)
	for protocol, login := range logins {
		var err error
		if closed[protocol], err = login(p, c); err != nil {
			p.t.Fatalf("login over %s: %v", protocol, err)
		}
	}
	return closed
}

func (p *pki) expectRefused(what string, c *tls.Config) {
	p.t.Helper()
	for protocol, login := range logins {
		if _, err := login(p, c); err == nil {
			p.t.Errorf("%s over %s: got a connection, want a refusal", what, protocol)
		}
	}
}

func (p *pki) expectClosed(closed map[string]func() bool) {
	p.t.Helper()
	for protocol, isClosed := range closed {
		wait.For(p.t, "the "+protocol+" connection is closed", isClosed)
	}
}

func (p *pki) expectIdentity(cert tls.Certificate, want string) {
	p.t.Helper()
	conn, err := tls.Dial("tcp", p.at.HTTP, p.client(cert))
	harness.Must(p.t, err)
	defer conn.Close()
	if got, err := whoami(conn); got != want {
		p.t.Errorf("identity of %s from %s: got %q, %v, want %q", cert.Leaf.Subject, cert.Leaf.Issuer, got, err, want)
	}
}

func (p *pki) expectStale(file string, value int) {
	p.t.Helper()
	expectLog(p.t, func() string { return p.Metrics(p.t) }, fmt.Sprintf("trivium_tls_client_file_stale{file=%q} %d", file, value))
}

func TestCertificateGetsOnlyWhatItsCAMayGrant(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	root, units, bare := harness.NewAuthority(t), harness.NewAuthority(t), harness.NewAuthority(t)
	inner := root.Intermediate("inner")
	p := startPKI(t, caSection("outer", root.CA, "")+caSection("inner", inner.CA, "local_users: [an*]")+
		caSection("units", units.CA, "roles_from_ou: true")+"client_ca.ca: {file: "+bare.CA+"}")

	d1 := p.client(issue(root, "d1"))
	p.connectAll(d1)
	for protocol := range logins {
		expectLog(t, p.audit, `"event":"login"`, `"user":"ext:outer:d1"`, `"protocol":"`+protocol)
	}
	if _, err := p.amqpIn("/", d1); err == nil {
		t.Error("tenant that the CA does not list: got a connection, want a refusal")
	}

	conn, err := p.amqpIn("fleet", d1)
	harness.Must(t, err)
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Declare(t, ch, "d1")
	if _, err := ch.QueueDeclare("d2", true, false, false, false, nil); err == nil {
		t.Error("declaring the queue of another device: got no error, want a denial")
	}

	p.expectIdentity(issue(root, "anna"), "ext:outer:anna [management]")
	p.expectIdentity(issue(root, "ext:inner:d1"), "ext:outer:ext:inner:d1 [management]")
	p.expectIdentity(issue(root.Intermediate("unlisted"), "d1"), "ext:outer:d1 [management]")
	p.expectIdentity(issue(inner, "d1"), "ext:inner:d1 [management]")
	p.expectIdentity(issue(inner, "guest"), "ext:inner:guest [management]")
	p.expectIdentity(issue(inner, "anna"), "anna [administrator]")
	p.expectIdentity(issue(p.local, "anna"), "anna [administrator]")
	p.expectIdentity(units.Client(pkix.Name{CommonName: "d1", OrganizationalUnit: []string{"device"}}, time.Time{}),
		"ext:units:d1 [management]")
	p.expectRefused("certificate without a role", p.client(issue(units, "anna")))
	p.expectRefused("certificate of a CA that grants nothing", p.client(issue(bare, "anna")))
	p.expectRefused("external name from the CA of local users", p.client(issue(p.local, "ext:outer:d1")))
}

func TestDiagnosisKnowsCertificates(t *testing.T) {
	t.Parallel()
	devices, units := harness.NewAuthority(t), harness.NewAuthority(t)
	p := startPKI(t, caSection("devices", devices.CA, "")+caSection("units", units.CA, "roles_from_ou: true"))
	g := guest(p.Addresses)

	rulesCommand(t, p.Broker, "test ext:devices:d1 mqtt dev/d1/state --tenant fleet", "of the role device")
	rulesCommand(t, p.Broker, "test ext:devices:d1 mqtt dev/d1/state", "no access to the tenant")
	rulesCommand(t, p.Broker, "test ext:units:d1 mqtt dev/d1/state --tenant fleet --roles device", "of the role device")
	contains(t, "a test without the roles",
		g.Expect(t, 400, "GET", "route-test/fleet?mqtt_topic=a&user=ext:units:d1", ""), "--roles")
	for _, publisher := range []string{"user=ext:devices:d1", "user=ext:units:d1&role=device"} {
		if got := g.Expect(t, 200, "GET", "route-test/fleet?mqtt_topic=a&"+publisher, ""); strings.Contains(got, "User '") {
			t.Errorf("explaining a publish with %s: got %s, want no refusal", publisher, got)
		}
	}

	expired := devices.Client(pkix.Name{CommonName: "pump\n2"}, time.Now().Add(-time.Minute))
	p.expectRefused("expired certificate", p.client(expired))
	expectLog(t, func() string { return g.Expect(t, 200, "GET", "client-events", "") }, "login_refused", `CN=pump\\n2`, "expired")
}

func TestTenantPrefixInACertificateReachesNoOtherLocalUser(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	ca := harness.NewAuthority(t)
	p := startPKI(t, "client_ca.ca: {file: "+ca.CA+", local_users: [fleet*]}")

	addUser(t, guest(p.Addresses), "fleet-1", "", "fleet")
	if _, err := p.mqtt(p.client(issue(ca, "fleet:fleet-1"))); err != nil {
		t.Errorf("login as a listed user: %v", err)
	}
	if _, err := p.mqtt(p.client(issue(ca, "fleet:anna"))); err == nil {
		t.Error("login as a user that the CA does not list succeeded, want it refused")
	}
}

func TestClusterCAAndSystemRootsGrantNothing(t *testing.T) {
	slow.Skip(t)
	cluster, system := harness.NewAuthority(t), harness.NewAuthority(t)
	t.Setenv("SSL_CERT_FILE", system.CA)

	cert, key := cluster.Node("1", "127.0.0.1")
	listen := ports.Address(t)
	p := startPKI(t, caSection("nodes", cluster.CA, "local_users: [anna]")+caSection("public", system.CA, "local_users: [anna]")+
		fmt.Sprintf("cluster: {listen: '%s', ca: %s, cert: %s, key: %s}", listen, cluster.CA, cert, key))
	for _, name := range []string{"anna", "d1"} {
		p.expectRefused(name+" of the cluster's CA", p.client(issue(cluster, name)))
		p.expectRefused(name+" of a system root", p.client(issue(system.Intermediate("public"), name)))
	}
	p.connectAll(p.client(issue(p.local, "anna")))
}

func TestRevokedCertificateIsRefusedOnEveryProtocol(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	root := harness.NewAuthority(t)

	plant, closedPlant := root.Intermediate("plant"), root.Intermediate("closed plant")
	var bundle []byte
	for _, a := range []*harness.Authority{root, plant, closedPlant} {
		bundle = append(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate().Raw})...)
	}
	dir := t.TempDir()
	next := time.Now().Add(time.Hour)
	der := writeFile(t, filepath.Join(dir, "plant.crl"), plant.RevocationList(next))
	p := startPKI(t, caSection("devices",
		writeFile(t, filepath.Join(dir, "ca.pem"), bundle), "crl: ["+root.Revoke()+", "+der+"]"))

	stolen, anna := issue(plant, "stolen"), issue(p.local, "anna")
	orphan := issue(closedPlant, "orphan")
	orphan.Certificate = orphan.Certificate[:1] // the verified chain ends at the intermediate
	revoked := map[string]*tls.Config{
		"device":               p.client(stolen),
		"local user":           p.client(anna),
		"revoked intermediate": p.client(orphan),
	}

	var open []map[string]func() bool
	for _, c := range revoked {
		open = append(open, p.connectAll(c))
	}
	good := p.connectAll(p.client(issue(root.Intermediate("other plant"), "good"))) // its serial number is that of stolen

	writeFile(t, der, plant.RevocationList(next, stolen.Leaf))
	root.Revoke(closedPlant.Certificate())
	p.local.Revoke(anna.Leaf)
	for _, closed := range open {
		p.expectClosed(closed)
	}
	for what, c := range revoked {
		p.expectRefused(what, c)
	}
	for protocol, closed := range good {
		if closed() {
			t.Errorf("%s connection with a valid certificate is closed, want it open", protocol)
		}
		expectLog(t, p.audit, "connection.close", "CN=stolen", `"protocol":"`+protocol)
		expectLog(t, p.audit, "login_failed", "CN=stolen", "revoked", `"protocol":"`+protocol)
	}
}

func TestBadRevocationListKeepsTheLastGoodOne(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	ca := harness.NewAuthority(t)

	stolen, later := issue(ca, "stolen"), issue(ca, "later")
	next := time.Now().Add(time.Hour)
	older := ca.RevocationList(next)
	list := writeFile(t, filepath.Join(t.TempDir(), "ca.crl"), ca.RevocationList(next, stolen.Leaf))
	p := startPKI(t, caSection("devices", ca.CA, "crl: "+list))
	p.expectStale(list, 0)

	forged := harness.NewAuthority(t).RevocationList(next) // its issuer has the same name
	for reason, content := range map[string][]byte{
		"is older":      older,
		"is not signed": forged,
		"is damaged":    []byte("-----BEGIN X509 CRL-----\nMII"),
	} {
		writeFile(t, list, content)
		expectLog(t, p.Output, "keeping its last good content", reason)
		p.expectStale(list, 1)
		p.expectRefused("revoked certificate after a list that "+reason, p.client(stolen))
	}
	closed := p.connectAll(p.client(later))

	writeFile(t, list, ca.RevocationList(time.Now().Add(-time.Hour), later.Leaf))
	p.expectClosed(closed) // an overdue list still revokes
	p.expectStale(list, 1)
	writeFile(t, list, ca.RevocationList(next, stolen.Leaf, later.Leaf))
	p.expectStale(list, 0)
}

func TestExpiredCertificateEndsItsConnections(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	ca := harness.NewAuthority(t)
	p := startPKI(t, caSection("devices", ca.CA, ""))

	for protocol, login := range logins {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			for life := 2 * time.Second; ; life *= 2 { // a stalled machine may miss the first
				cert := ca.Client(pkix.Name{CommonName: "d1"}, time.Now().Add(life))
				closed, err := login(p, p.client(cert))
				if err != nil && time.Now().After(cert.Leaf.NotAfter) {
					continue
				}
				harness.Must(t, err)

				wait.For(wait.Within(t, life+harness.Timeout), "the connection is closed", closed)
				expectLog(t, p.audit, "connection.close", "expired", `"protocol":"`+protocol)
				return
			}
		})
	}
}

func TestCertificateDoesNotOpenAConsoleSession(t *testing.T) {
	p := startPKI(t, "")
	transport := &http.Transport{TLSClientConfig: p.client(issue(p.local, "anna")), DisableKeepAlives: true}
	api := harness.API{URL: "https://" + p.at.HTTP, Transport: transport}.With("Content-Type", "application/json")
	api.Expect(t, http.StatusUnauthorized, http.MethodPost, "session", nil) // the session would outlive a revocation
}
