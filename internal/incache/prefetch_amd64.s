#include "textflag.h"

// func Prefetch(p []byte)
TEXT ·Prefetch(SB), NOSPLIT, $0-24
	MOVQ p_base+0(FP), AX
	MOVQ p_len+8(FP), BX
	ADDQ AX, BX
	JMP  test

line:
	PREFETCHT1 (AX)
	ADDQ       $64, AX

test:
	CMPQ AX, BX
	JB   line
	RET
