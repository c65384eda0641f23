module notes

go 1.20
