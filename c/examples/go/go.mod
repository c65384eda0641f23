module notes

go 1.27
