import java.io.FileInputStream;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/** Prints the name that Kafka gives to the holder of a certificate. */
public class Subject {
    public static void main(String[] path) throws Exception {
        try (var file = new FileInputStream(path[0])) {
            var certificate = (X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(file);
            var subject = certificate.getSubjectX500Principal().getName();
            System.out.println(SslPrincipalMapper.fromRules("DEFAULT").getName(subject));
        }
    }
}
