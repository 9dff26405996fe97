package merganser

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

const (
	maxTokenBytes = 256
	maxFileBytes  = 4 << 20
)

type settings struct {
	timeout, attemptTimeout  time.Duration
	isTimeoutExplicit        bool
	isAttemptTimeoutExplicit bool
	maxAttempts              int
	maxInFlight              int
	datacenter               string
	headers                  []string
	dial                     []grpc.DialOption
	hasDialOptions           bool
	pipelined                *bool
	ignoresTopology          bool
}

// Option configures [Connect].
type Option func(*settings) error

// Timeout limits a request, including its retries, if its context has no deadline. The default is 10 s.
func Timeout(timeout time.Duration) Option {
	return func(s *settings) error {
		s.isTimeoutExplicit = true
		return setPositive(&s.timeout, timeout, "the timeout")
	}
}

// AttemptTimeout limits one attempt, after which the client tries the next node. By default it is 3 s, and an
// attempt ends sooner if its node hangs.
func AttemptTimeout(timeout time.Duration) Option {
	return func(s *settings) error {
		s.isAttemptTimeoutExplicit = true
		return setPositive(&s.attemptTimeout, timeout, "the attempt timeout")
	}
}

// MaxAttempts limits the attempts of a request; 1 disables retries. The default is 10.
func MaxAttempts(attempts int) Option {
	return func(s *settings) error { return setPositive(&s.maxAttempts, attempts, "the number of attempts") }
}

// MaxInFlight limits the requests in flight. Further ones wait, which counts toward a [Timeout] or a context's
// deadline, but not toward the default timeout. The default is 256.
func MaxInFlight(requests int) Option {
	return func(s *settings) error {
		return setPositive(&s.maxInFlight, requests, "the number of requests in flight")
	}
}

func setPositive[T int | time.Duration](setting *T, value T, name string) error {
	if value <= 0 {
		return fmt.Errorf("%s must be positive, not %v", name, value)
	}
	*setting = value
	return nil
}

// LocalDatacenter names the datacenter to which all requests go. The client adds the addresses that its nodes
// advertise, so those given to [Connect] may lie in any datacenter. If the cluster has none of this name, Connect
// fails with [ErrUnknownDatacenter]. The client never fails over to another datacenter.
func LocalDatacenter(name string) Option {
	return func(s *settings) error {
		if name == "" {
			return errors.New("the name of the local datacenter is empty")
		}
		s.datacenter = name
		return nil
	}
}

// Pipelined sets whether small requests share a stream, which costs much less CPU time than a call for each. With
// true, even a lone request waits for a stream. By default, they do while several are in flight.
func Pipelined(pipelined bool) Option {
	return func(s *settings) error {
		s.pipelined = &pipelined
		return nil
	}
}

// FollowTopology sets whether a request goes to a primary of its key, if the client has its address. With false,
// a hash of the key chooses among the addresses. The default is true.
func FollowTopology(follow bool) Option {
	return func(s *settings) error {
		s.ignoresTopology = !follow
		return nil
	}
}

// DialOptions adds options to each gRPC connection, such as a dialer or a stats handler for tracing. So that those
// see each request, the client then pipelines only with [Pipelined].
func DialOptions(options ...grpc.DialOption) Option {
	return func(s *settings) error {
		s.dial, s.hasDialOptions = append(s.dial, options...), true
		return nil
	}
}

// TLSConfig enables TLS with the given configuration.
func TLSConfig(config *tls.Config) Option {
	return func(s *settings) error {
		s.dial = append(s.dial, grpc.WithTransportCredentials(credentials.NewTLS(config)))
		return nil
	}
}

// TLSDir enables TLS with a directory that "merganser dev" or "merganser cert client" wrote: ca.crt and, if the
// nodes require a client certificate, tls.crt and tls.key.
func TLSDir(dir string) Option {
	return func(s *settings) error {
		certificate, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
		if _, err := os.Stat(certificate); errors.Is(err, fs.ErrNotExist) {
			certificate, key = "", ""
		}
		return TLSFiles(filepath.Join(dir, "ca.crt"), certificate, key)(s)
	}
}

// TLSFiles enables TLS with PEM files: the authority that signed the nodes' certificates, and the client's own
// certificate and key. The last two may both be empty.
func TLSFiles(authority, certificate, key string) Option {
	return func(s *settings) error {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		authorityPEM, err := readText(authority)
		if err != nil {
			return err
		}
		if !config.RootCAs.AppendCertsFromPEM(authorityPEM) {
			return fmt.Errorf("%s holds no certificate in PEM format", authority)
		}
		if certificate != "" || key != "" {
			certificatePEM, certificateErr := readText(certificate)
			keyPEM, keyErr := readText(key)
			if err := errors.Join(certificateErr, keyErr); err != nil {
				return err
			}
			own, err := tls.X509KeyPair(certificatePEM, keyPEM)
			if err != nil {
				return fmt.Errorf("%s and %s: %w", certificate, key, err)
			}
			config.Certificates = []tls.Certificate{own}
		}
		return TLSConfig(config)(s)
	}
}

// Token authenticates with an access token, as "merganser user add" prints it. It takes precedence over the
// client certificate. Without TLS, anyone on the network can read it.
func Token(token string) Option {
	return func(s *settings) error {
		token := strings.TrimSpace(strings.TrimPrefix(token, "\ufeff"))
		if token == "" || len(token) > maxTokenBytes || strings.ContainsFunc(token, func(r rune) bool { return r < '!' || r > '~' }) {
			return errors.New("not a valid access token; `merganser user add` prints one")
		}
		s.headers = append(s.headers, "authorization", "Bearer "+token)
		return nil
	}
}

// TokenFile is like [Token], with a file that holds nothing else.
func TokenFile(path string) Option {
	return func(s *settings) error {
		token, err := readText(path)
		if err != nil {
			return err
		}
		if err := Token(string(token))(s); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		return nil
	}
}

// readText reads a small file as UTF-8. A byte order mark is removed, and may select UTF-16.
func readText(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	text, err := io.ReadAll(io.LimitReader(transform.NewReader(file, unicode.BOMOverride(transform.Nop)), maxFileBytes+1))
	if len(text) > maxFileBytes {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxFileBytes)
	}
	return text, err
}
