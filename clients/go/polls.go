package merganser

import (
	"errors"
	"sync"

	"google.golang.org/grpc"
)

// maxPolls is the most polls on one connection. HTTP/2 recommends that servers allow at least this many calls.
const maxPolls = 100

// pollConns are the connections to one node for watches, whose polls would use up the concurrent calls that the
// node allows on its main connection.
type pollConns struct {
	dial  func() (*grpc.ClientConn, error)
	mutex sync.Mutex
	polls map[*grpc.ClientConn]int // nil once closed
}

func (p *pollConns) acquire() (*grpc.ClientConn, *Error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.polls == nil {
		return nil, errorf(ErrUnavailable, "the client is closed")
	}
	for conn, polls := range p.polls {
		if polls < maxPolls {
			p.polls[conn]++
			return conn, nil
		}
	}
	conn, err := p.dial()
	if err != nil {
		return nil, wrap(ErrUnavailable, err)
	}
	p.polls[conn] = 1
	return conn, nil
}

func (p *pollConns) release(conn *grpc.ClientConn) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.polls != nil {
		p.polls[conn]--
	}
}

func (p *pollConns) close() (err error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for conn := range p.polls {
		err = errors.Join(err, conn.Close())
	}
	p.polls = nil
	return err
}
