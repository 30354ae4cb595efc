// Package samehost joins processes of one host by unix sockets, which take half the CPU time of
// TCP for the same bytes. Beside each TCP address that a master or a chunkserver serves there are such
// sockets, one for each service.
//
// They are abstract ones, which have a name and no file, and exist in one network namespace
// only: who finds the socket of an address is on its host. Their names are anybody's, so who connects
// makes sure that the other side is root or has its own user id (SO_PEERCRED, unix(7)). Who accepts does so
// where a service gives more than TCP would: master and data plane serve anybody, chunk files are lent to the trusted.
// A process with credentials verifies the server by a handshake instead, whichever user that runs as.
//
// All of this needs Linux. Elsewhere Listen and Connect fail, and dialing uses TCP.
//
// What may block: Dial, as long as a TCP connection takes; Accept. Connect fails at once where nobody listens.
package samehost
